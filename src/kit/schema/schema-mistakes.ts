/**
 * Finds the mistakes of a JSON Schema. The validator ignores a keyword with a wrong value, and
 * refuses all data at a reference without a target.
 */
import { Errors, Meta, NextStack, Resolve, Stack, type XStack } from 'typebox/schema';

import { isSchema, mapSubschemas, type JsonSchema } from './schema-tree.ts';

const METASCHEMA = Meta['https://json-schema.org/draft/2020-12/schema'];
const TYPES = 'array, boolean, integer, null, number, object, string';
/** Remedies for frequent mistakes, by keyword. The metaschema only lists its failed branches. */
const HINTS: ReadonlyMap<string, string> = new Map([
  ['type', `must be one of ${TYPES}, or a list of them`],
  ['exclusiveMinimum', 'must be the limit itself, a number; `true` is the form of draft 4'],
  ['exclusiveMaximum', 'must be the limit itself, a number; `true` is the form of draft 4'],
  ['required', 'must be a list of the names of fields, beside `properties`'],
]);

/** Returns one text for each mistake, with its place. Accepts the forms of draft 6 and later. */
export function mistakesOf(given: JsonSchema): string[] {
  const root = JSON.parse(JSON.stringify(given, (_, value: unknown) => asJson(value))) as JsonSchema;
  const mistakes: string[] = [];
  const visit = (schema: JsonSchema, place: string, outer: XStack): true => {
    const stack = NextStack(outer, schema);
    // Each subschema is checked alone, so that a mistake is named once, at its own place.
    const own = mapSubschemas(schema, (subschema, name) => visit(subschema, `${place}/${name}`, stack));
    for (const [keyword, value] of Object.entries(own)) {
      const problem = problemOf(keyword, value, stack);
      if (problem !== null) mistakes.push(`${place}/${keyword} is ${JSON.stringify(schema[keyword])}: ${problem}`);
    }
    return true;
  };
  visit(root, '#', Stack({}, root));
  return mistakes;
}

/** Replaces values that the validator accepts, and that JSON lacks, by valid ones. */
function asJson(value: unknown): unknown {
  // Its source may be invalid as a pattern, which has the flag `u`.
  if (value instanceof RegExp) return '';
  return value === Infinity || value === -Infinity ? Math.sign(value) * Number.MAX_VALUE : value;
}

function problemOf(keyword: string, value: unknown, stack: XStack): string | null {
  if (keyword === '$ref' && typeof value === 'string') return hasTarget(value, stack) ? null : 'refers to no schema';
  const [isValid, [error]] = Errors(METASCHEMA, inNewestForm(keyword, value));
  if (isValid) return null;
  const part = error!.instancePath.split('/').slice(2).join('/');
  return HINTS.get(keyword) ?? (part === '' ? error!.message : `${part} ${error!.message}`);
}

/**
 * Returns a schema with only this keyword, as draft 2020-12 writes it. The schema is empty for a
 * form that the metaschema refuses, and that the validator treats as its author has meant it.
 */
function inNewestForm(keyword: string, value: unknown): JsonSchema {
  if (keyword === '$recursiveAnchor' && typeof value === 'boolean') return {};
  // TypeBox writes this type for a field that may be absent.
  if (keyword === 'type' && value === 'undefined') return {};
  if (!Array.isArray(value)) return { [keyword]: value };
  if (value.length === 0 && ['items', 'prefixItems', 'allOf'].includes(keyword)) return {};
  if (keyword === 'items') return { prefixItems: value };
  // A name that is repeated does no harm.
  return { [keyword]: keyword === 'required' || keyword === 'type' ? [...new Set(value)] : value };
}

function hasTarget($ref: string, stack: XStack): boolean {
  const { schema } = Resolve.Ref(stack, { $ref });
  return isSchema(schema) || typeof schema === 'boolean';
}
