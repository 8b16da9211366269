/** Names of flows, and the services that have declared them. */
import { invalidArgument, invalidOption } from '../errors.ts';
import { checkPart } from './keys.ts';

const declarations = new WeakMap<
  object,
  { readonly service: string | undefined; readonly version: number | undefined }
>();

/** Returns a flow that only its service can run. */
export function declaredFlow(name: string, service: string, version: number): { readonly name: string } {
  const flow = { name };
  declarations.set(flow, { service, version });
  return flow;
}

/** Returns the option `version` of a flow. Undefined if the program has passed only a name. */
export function versionOfFlow(flow: object): number | undefined {
  return declarations.get(flow)?.version;
}

/** Returns a flow whose runs ask for this version, or for none. */
export function withVersion<Flow extends { readonly name: string }>(flow: Flow, version: number | undefined): Flow {
  const copy = { ...flow };
  declarations.set(copy, { service: declarations.get(flow)?.service, version });
  return copy;
}

/**
 * Returns the name of a flow that a program has passed. Throws ERR_INVALID_ARGUMENT for anything
 * else, and for a flow of another service, whose runs would wait for ever.
 */
export function nameOfFlow(flow: { readonly name: string }, service: string): string {
  if (typeof flow !== 'object' || flow === null) {
    const given = typeof flow === 'string' ? JSON.stringify(flow) : `a ${typeof flow}`;
    throw invalidOption('flow', `must be what ${service}.flow(…) has returned, not ${given}`);
  }
  const other = declarations.get(flow)?.service ?? service;
  if (other !== service)
    throw invalidArgument('flow', `${flow.name} is a flow of ${other}, and ${service} cannot run it`);
  return checkPart('name of the flow', flow.name);
}
