/** Flows as programs pass them: their names, versions and schemas, and their services. */
import type { StandardSchema } from '../client/index.ts';
import { invalidArgument, invalidOption } from '../errors.ts';
import { checkPart } from './keys.ts';
import { dataText } from './placeholders.ts';
import { approved, isStandard } from './schema/event-schema.ts';

/** A declared flow, or a contract. */
interface GivenFlow {
  readonly name: string;
  readonly version?: number | undefined;
  readonly input?: StandardSchema | undefined;
}

const declarations = new WeakMap<
  object,
  { readonly service: string | undefined; readonly version: number | undefined }
>();

/** Returns a flow that only its service can run. */
export function declaredFlow({ name, version, input }: GivenFlow, service: string): GivenFlow {
  const flow = input === undefined ? { name } : { name, input };
  declarations.set(flow, { service, version });
  return flow;
}

/** Returns the version that a start asks for. Undefined for a contract without one. */
export function versionOfFlow(flow: GivenFlow): number | undefined {
  const { version } = declarations.get(flow) ?? flow;
  if (version === undefined || (Number.isSafeInteger(version) && version >= 1)) return version;
  throw invalidOption('version', `of the flow ${flow.name} must be a whole number from 1 on`);
}

/** Returns a flow whose runs ask for this version, or for none. It has no schema. */
export function withVersion(flow: GivenFlow, version: number | undefined): { readonly name: string } {
  const copy = { name: flow.name };
  declarations.set(copy, { service: declarations.get(flow)?.service, version });
  return copy;
}

/** Throws ERR_INVALID_ARGUMENT unless the schema of the flow accepts the input, as JSON. */
export function checkInput(flow: GivenFlow, input: unknown, id?: string): void {
  if (flow.input === undefined) return;
  approvedInput(flow, input === undefined ? input : JSON.parse(dataText('input', input).text), id);
}

/** Returns the output of the flow's schema. */
export function approvedInput({ name, input: schema }: GivenFlow, input: unknown, id?: string): unknown {
  const what = id === undefined ? name : `the run ${id} of ${name}`;
  return approved(what, checkSchema(name, schema)['~standard'].validate(input), 'input');
}

export function checkSchema(flow: string, schema: unknown): StandardSchema {
  if (isStandard(schema)) return schema;
  throw invalidOption('input', `of the flow ${flow} must be a Standard Schema, such as z.object({ … })`);
}

/**
 * Returns the name of a flow that a program has passed. Throws ERR_INVALID_ARGUMENT for anything
 * else, and for a flow of another service, whose runs would wait for ever.
 */
export function nameOfFlow(flow: { readonly name: string }, service: string): string {
  if (typeof flow !== 'object' || flow === null) {
    const given = typeof flow === 'string' ? JSON.stringify(flow) : `a ${typeof flow}`;
    throw invalidOption('flow', `must be what ${service}.flow(…) has returned, or a contract { name }, not ${given}`);
  }
  const other = declarations.get(flow)?.service ?? service;
  if (other !== service)
    throw invalidArgument('flow', `${flow.name} is a flow of ${other}, and ${service} cannot run it`);
  return checkPart('name of the flow', flow.name);
}
