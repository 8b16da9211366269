/** Handlers below /v1/shards that need several calls of the node. */
import { createHash, randomBytes } from 'node:crypto';

import type { Once } from '../../machine/types.ts';
import type { MutationOptions, Written } from '../../api/coordination.ts';
import type { Shards, ShardSpaceOptions } from '../../api/shards.ts';
import type { CallOptions, KvorumNode } from '../../api/kvorum-node.ts';
import { invalidField } from '../request/body.ts';
import { invalidOption } from '../request/query.ts';

export interface PutSpace {
  readonly space: string;
  readonly shards: number | undefined;
  readonly settings: ShardSpaceOptions;
  readonly create: boolean;
}

/** Creates the space, or changes settings of an existing one. */
export async function putSpace(
  node: Shards,
  { space, shards, settings, create }: PutSpace,
  options: MutationOptions,
): Promise<Written & { readonly created: boolean }> {
  if (!create) return { ...(await node.configure(space, settings, options)), created: false };
  // Without a number, any existing space is the right one.
  const { once: _, ...call } = options;
  const known = shards ?? (await node.list(call)).find((one) => one.space === space)?.shards;
  const answer = await node.create(space, {
    ...options,
    ...settings,
    ...(known !== undefined && { shards: known }),
  });
  if (answer.created || Object.keys(settings).length === 0) return answer;
  // `once` names the creation. Settings can be written again.
  return { ...(await node.configure(space, settings, call)), created: false };
}

const NAME_BYTES = 9;

/**
 * Name for an instance that was given none. A repetition of the same request gives the same name.
 */
export function nameOfOnce(once: Once | undefined): string {
  const bytes =
    once === undefined ? randomBytes(NAME_BYTES) : createHash('sha256').update(JSON.stringify(once)).digest();
  return bytes.subarray(0, NAME_BYTES).toString('base64url');
}

interface NamedInstance {
  readonly space: string;
  readonly name: string;
}

/** Names of instances by lease. A lease belongs to one instance, so no entry gets outdated. */
const NAMES = new WeakMap<KvorumNode, Map<string, string>>();
/** More than the instances that sync at one node. The oldest entry goes first. */
const MAX_NAMES = 10_000;

export function rememberInstance(node: KvorumNode, lease: string, name: string): void {
  const names = NAMES.getOrInsertComputed(node, () => new Map());
  names.set(lease, name);
  if (names.size <= MAX_NAMES) return;
  for (const oldest of names.keys()) {
    names.delete(oldest);
    return;
  }
}

/** Throws ERR_INVALID_ARGUMENT if the lease belongs to an instance with another name. */
export async function checkLeaseName(
  node: KvorumNode,
  { space, name, lease }: NamedInstance & { readonly lease: string },
  options: CallOptions,
): Promise<void> {
  let known = NAMES.get(node)?.get(lease);
  if (known === undefined) {
    known = (await node.shards.get(space, options)).instances.find((one) => one.lease === lease)?.name;
    // The sync itself reports a lease that has ended.
    if (known === undefined) return;
    rememberInstance(node, lease, known);
  }
  // The caller may not be allowed to know the other instance.
  if (known !== name) throw invalidField('lease', `belongs to another instance than "${name}"`);
}

/** Lease of the instance with this name; null if there is none. Throws as `checkLeaseName`. */
export async function leaseOfInstance(
  node: KvorumNode,
  { space, name, lease }: NamedInstance & { readonly lease: string | undefined },
  options: CallOptions,
): Promise<string | null> {
  if (lease !== undefined) {
    await checkLeaseName(node, { space, name, lease }, options);
    return lease;
  }
  const named = (await node.shards.get(space, options)).instances.filter((one) => one.name === name);
  const staying = named.filter(({ leaving }) => !leaving);
  if (staying.length > 1) {
    const leases = staying.map((one) => one.lease).join(', ');
    throw invalidOption('lease', `is missing: ${staying.length} instances have this name, with the leases ${leases}`);
  }
  return (staying[0] ?? named[0])?.lease ?? null;
}
