/**
 * Records that a node keeps after joining a running cluster, beside the cluster map: addresses of
 * members, and the secret that it received. An agent keeps the agent key instead of the secret.
 */
import { KvorumError } from '../../errors.ts';
import type { NodeId } from '../../raft/types.ts';
import { isAddress } from '../../transport/address.ts';
import type { NodeRecords, Store } from '../../storage/types.ts';

const CONTACTS = 'cluster/contacts';
const LAST_HOSTS = 'cluster/lastHosts';
const SECRET = 'cluster/secret';
const AGENT_KEY = 'cluster/agentKey';
const CAUGHT_UP_AT = 'cluster/caughtUpAt';

/**
 * Loads the last known peer addresses of the members; none before the first were noted. Throws
 * ERR_CORRUPT.
 */
export function loadContacts(store: Store): readonly string[] {
  const stored = store.node.get(CONTACTS) ?? [];
  if (!Array.isArray(stored) || !stored.every((one) => typeof one === 'string')) throw damaged(CONTACTS);
  return stored;
}

export function stageContacts(store: Store, contacts: readonly string[]): void {
  store.node.set(CONTACTS, [...contacts]);
}

/** Loads the addresses of the last links to the members. Damaged entries are skipped. */
export function loadLastHosts(store: Store): ReadonlyMap<NodeId, string> {
  const stored = store.node.get(LAST_HOSTS);
  const isEntry = (entry: unknown): entry is [NodeId, string] =>
    Array.isArray(entry) && typeof entry[0] === 'string' && typeof entry[1] === 'string' && isAddress(entry[1]);
  return new Map(Array.isArray(stored) ? stored.filter(isEntry) : []);
}

export function stageLastHosts(store: Store, addresses: ReadonlyMap<NodeId, string>): void {
  store.node.set(LAST_HOSTS, [...addresses]);
}

/** Loads the received secret; null if there is none. Throws ERR_CORRUPT. */
export function loadSecret(store: Store): string | null {
  const stored = store.node.get(SECRET) ?? null;
  if (stored !== null && typeof stored !== 'string') throw damaged(SECRET);
  return stored;
}

export function stageSecret(store: Store, secret: string): void {
  store.node.set(SECRET, secret);
}

/** Loads the agent key; null for a node that is not an agent. Throws ERR_CORRUPT. */
export function loadAgentKey(store: Store): string | null {
  const stored = store.node.get(AGENT_KEY) ?? null;
  if (stored !== null && typeof stored !== 'string') throw damaged(AGENT_KEY);
  return stored;
}

/** Stages the agent key, which replaces the secret. */
export function stageAgentKey(store: Store, key: string): void {
  store.node.set(AGENT_KEY, key);
  store.node.set(SECRET, undefined);
}

/** Loads the index at which a joined member first caught up: null before, 0 for other members. */
export function loadCaughtUpAt(records: NodeRecords): number | null {
  const stored = records.get(CAUGHT_UP_AT) ?? 0;
  return typeof stored === 'number' ? stored : null;
}

export function stageCaughtUpAt(records: NodeRecords, index: number | null): void {
  records.set(CAUGHT_UP_AT, index ?? false);
}

function damaged(record: string): KvorumError {
  return new KvorumError('ERR_CORRUPT', `the record ${record} in the data directory is damaged`);
}
