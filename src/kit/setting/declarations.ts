/**
 * Declarations tell operators which flows and settings the code of a service has. The service keeps
 * that of its last start. Each running instance with settings also has its own, on its lease.
 */
import { text, type Client } from '../../client/index.ts';
import { ServiceKeys } from '../keys.ts';
import type { JsonSchema } from '../schema/schema-tree.ts';

export interface DeclaredSetting {
  /** Service to which the setting belongs. It differs from the reader for `SERVICE/NAME`. */
  readonly service: string;
  readonly name: string;
  /** Null if the schema has no JSON form. */
  readonly schema: JsonSchema | null;
  readonly initial: unknown;
}

/** Setting as a running instance has it. */
export interface LiveSetting extends DeclaredSetting {
  /** Present while the instance refuses the stored value. */
  readonly outdated?: { readonly inUse: unknown; readonly reason: string } | undefined;
  /** Answer to the open proposal. `problem` is null if the schema accepts the value. */
  readonly answer?: { readonly id: string; readonly problem: string | null } | undefined;
}

/** Value of `keys.declaration`. Each start writes it, so its revision also shows a new instance. */
export interface ServiceDeclaration {
  /** The option `version` of `start`. */
  readonly version: string | null;
  readonly flows: readonly string[];
  readonly settings: readonly DeclaredSetting[];
}

/** Value of a key in `instanceDeclarations`. */
export interface InstanceDeclaration {
  readonly instance: string;
  readonly lease: string;
  readonly version: string | null;
  readonly settings: readonly LiveSetting[];
}

/** Value of `proposalKey`: a value that the instances check before it is stored. */
export interface Proposal {
  readonly id: string;
  readonly json: string;
}

/** The watch of the settings includes this key, and no setting has it: names are encoded. */
export function proposalKey(keys: ServiceKeys, name: string): string {
  return `${keys.proposals}${encodeURIComponent(name)}/proposal`;
}

/** Returns null if no release with declarations has started the service. */
export async function readDeclaration(
  client: Client,
  service: string,
  signal?: AbortSignal,
): Promise<ServiceDeclaration | null> {
  const entry = await client.with(text).get(new ServiceKeys(service).declaration, { signal });
  return entry === null ? null : (withSettings(entry.value) as ServiceDeclaration | null);
}

export async function readInstanceDeclarations(client: Client, service: string): Promise<InstanceDeclaration[]> {
  const found: InstanceDeclaration[] = [];
  for await (const { value } of client.entries({ prefix: new ServiceKeys(service).instanceDeclarations })) {
    const declaration = withSettings(value) as InstanceDeclaration | null;
    if (declaration !== null) found.push(declaration);
  }
  return found;
}

/** Returns null for a value that somebody has edited: it must not block other services. */
function withSettings(value: string): object | null {
  try {
    const parsed = JSON.parse(value) as { readonly settings?: unknown } | null;
    return Array.isArray(parsed?.settings) ? parsed : null;
  } catch {
    return null;
  }
}
