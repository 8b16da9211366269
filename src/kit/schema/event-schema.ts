/** Schemas of events: validation, and the JSON Schema that the catalogue stores. */
import { Compile } from 'typebox/schema';

import type { SchemaInput, SchemaIssue, SchemaOutput, SchemaResult, StandardSchema } from '../../client/index.ts';
import { invalid } from '../../errors.ts';
import { mistakesOf } from './schema-mistakes.ts';
import type { JsonSchema } from './schema-tree.ts';

export type { JsonSchema };

/**
 * Schema of an event: a Standard Schema (zod, valibot, arktype) or plain JSON Schema.
 *
 * The check of changes needs JSON Schema, which Zod has from 4.2, and ArkType from 2.1.28. Wrap
 * schemas of Valibot with `toStandardJsonSchema()` of `@valibot/to-json-schema`. Any other Standard
 * Schema works too, but `start()` warns that its changes are not checked. Of a field that JSON
 * Schema cannot express, such as a date, only the presence is checked. The order within `enum`,
 * `type`, `required`, `anyOf`, `oneOf` and `allOf` does not matter.
 *
 * Plain JSON Schema must be draft 6 or later. `start()` names each wrong value and each `$ref`
 * without a target, and ignores unknown keywords. Further fields of an event reach the handler.
 */
export type EventSchema = StandardSchema | JsonSchema;

/** Data that a publisher passes. */
export type EventInput<S extends EventSchema> = S extends StandardSchema ? SchemaInput<S> : Record<string, unknown>;
/** Data that a subscriber gets. */
export type EventOutput<S extends EventSchema> = S extends StandardSchema ? SchemaOutput<S> : Record<string, unknown>;

/**
 * A Standard Schema that is also a Standard JSON Schema: zod since 4.2, arktype since 2.1.28,
 * valibot with `toStandardJsonSchema` of `@valibot/to-json-schema`.
 */
interface WithJsonSchema {
  readonly '~standard': {
    readonly vendor: string;
    readonly jsonSchema?:
      | { input(options: { readonly target: string; readonly libraryOptions?: object | undefined }): JsonSchema }
      | undefined;
  };
}

/**
 * Options of the libraries that convert a part without JSON form, such as a date, to a schema of
 * any value. Otherwise one such field would hide the changes of all others.
 */
const PARTIAL: ReadonlyMap<string, object> = new Map<string, object>([
  ['zod', { unrepresentable: 'any' }],
  ['valibot', { errorMode: 'ignore' }],
  ['arktype', { fallback: { default: ({ base }: { readonly base: unknown }) => base } }],
]);

export interface CompiledSchema {
  /** Throws ERR_INVALID_ARGUMENT, which names each mistake of a JSON Schema. */
  check(): void;
  /** Returns the output of the schema. Throws ERR_INVALID_ARGUMENT, which names `what`. */
  validate(what: string, data: unknown): unknown;
  /** Null if the schema has no JSON form, so that its changes cannot be checked. */
  readonly json: JsonSchema | null;
}

export function compileSchema(what: string, schema: EventSchema): CompiledSchema {
  if (isStandard(schema)) {
    const validate = (name: string, data: unknown): unknown => approved(name, schema['~standard'].validate(data));
    return { check: () => undefined, validate, json: jsonSchemaOf(schema) };
  }
  if (typeof schema !== 'object' || schema === null || Array.isArray(schema)) {
    throw invalid(`${what} needs a schema: zod, valibot, arktype or JSON Schema`);
  }
  let validator: ReturnType<typeof Compile>;
  try {
    validator = Compile(schema);
  } catch (error) {
    throw invalid(`the JSON Schema of ${what} is not valid: ${(error as Error).message}`, { cause: error });
  }
  let mistakes: readonly string[] | null = null;
  const check = (): void => {
    mistakes ??= mistakesOf(schema);
    if (mistakes.length === 0) return;
    const list = mistakes.map((mistake) => `\n- ${mistake}`).join('');
    throw invalid(`the JSON Schema of ${what} is not valid:${list}`, { details: { mistakes } });
  };
  return {
    check,
    validate(name, data) {
      // `start` does not know a topic that the service publishes without the option `publishes`.
      check();
      if (validator.Check(data)) return data;
      const [, errors] = validator.Errors(data);
      const issues = errors.map(({ message, instancePath }) => ({ message, path: instancePath.split('/').slice(1) }));
      return approved(name, { issues });
    },
    json: schema,
  };
}

/** The schema of arktype is a function. */
export function isStandard(schema: unknown): schema is StandardSchema {
  return ((typeof schema === 'object' && schema !== null) || typeof schema === 'function') && '~standard' in schema;
}

/** Returns null for a schema that its library cannot convert. */
export function jsonSchemaOf(schema: StandardSchema): JsonSchema | null {
  const { vendor, jsonSchema } = (schema as WithJsonSchema)['~standard'];
  try {
    return jsonSchema?.input({ target: 'draft-2020-12', libraryOptions: PARTIAL.get(vendor) }) ?? null;
  } catch {
    return null;
  }
}

/** Returns the output. Throws ERR_INVALID_ARGUMENT, which names `what`. */
export function approved(
  what: string,
  result: SchemaResult<unknown> | Promise<SchemaResult<unknown>>,
  noun = 'data',
): unknown {
  if (result instanceof Promise) {
    // Its rejection has no other receiver.
    result.catch(() => undefined);
    throw invalid(`the schema of ${what} validates asynchronously: use one without asynchronous checks`);
  }
  if (result.issues === undefined) return result.value;
  const issues = result.issues.map(({ message, path = [] }) => ({ message, path: textOfPath(path) }));
  const reasons = issues.map(({ message, path }) => (path === '' ? message : `${path}: ${message}`)).join('; ');
  throw invalid(`the ${noun} of ${what} does not match its schema: ${reasons}`, { details: { issues } });
}

function textOfPath(path: NonNullable<SchemaIssue['path']>): string {
  return path.map((piece) => String(typeof piece === 'object' ? piece.key : piece)).join('.');
}
