/** Records of a move, in the first cell of the old set and in each cell of the new set. */
import { CELL_KEY, parseCellRecord } from '../../client/cells/cell-record.ts';
import { json, missing, modRevision, put, type Client, type Entry, type PutOperation } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import type { OutboxState } from './database-move.ts';
import { writeGuarded, type TargetCell } from './key-sync.ts';

export const OUT_KEY = 'kit/move-out';
export const IN_KEY = 'kit/move-in';
/** Key of an old cell that has its cell record while programs of `cells.of` are shut out. */
export const SAVED_CELL_KEY = 'kit/move-cell';

/** The write of `decided` is the point after which a move can only be completed. */
export type MovePhase = 'copying' | 'aborting' | 'decided';

/** Value of OUT_KEY. */
export interface OutRecord {
  readonly id: string;
  readonly phase: MovePhase;
  /** Number of old cells. */
  readonly cells: number;
  /** Endpoints of the new set. */
  readonly to: string;
  /** The move includes keys and counters of `cells.of`. */
  readonly hasNames: boolean;
  /** Present in the phase `decided`. */
  readonly decision?: Decision;
}

export interface Decision {
  /** See `InRecord`. */
  readonly attempt: string;
  /** Number of new cells. */
  readonly count: number;
  /** See `DatabaseSwitch`. */
  readonly token: number;
  readonly services: readonly MovedService[];
  readonly keys: number;
  readonly counters: number;
  /** Keys outside of the kit that only the old set has. */
  readonly keysLeft: number;
}

export interface MovedService {
  readonly name: string;
  readonly hasDatabase: boolean;
  readonly outboxes: readonly OutboxState[];
}

/** Value of IN_KEY. */
export interface InRecord {
  readonly id: string;
  readonly index: number;
  /** Differs for each command. An earlier command may have filled other clusters in part. */
  readonly attempt: string;
}

export function readRecord<T>(client: Client, key: string): Promise<Entry<T> | null> {
  return client.with(json<T>()).get(key);
}

/** Rejects if the clients are only a part of the set that has begun the move. */
export async function readOutRecord(from: readonly Client[]): Promise<Entry<OutRecord> | null> {
  const stored = await readRecord<OutRecord>(from[0]!, OUT_KEY);
  if (stored === null || stored.value.cells === from.length) return stored;
  const message = `the move has begun with ${stored.value.cells} cells in --from, not ${from.length}: give the same cells`;
  throw new KvorumError('ERR_CONFIG', message, { details: { option: '--from' } });
}

/**
 * Replaces a record that has the given revision; 0 if it is absent. Returns the cell with a guard
 * that holds until the record is written again, which ends the writes of any other command.
 */
export async function writeRecord(
  client: Client,
  key: string,
  revision: number,
  record: OutRecord | InRecord,
): Promise<TargetCell & { readonly revision: number }> {
  const guard = revision === 0 ? missing(key) : modRevision(key).is(revision);
  const written = await writeGuarded({ client, guard }, [putJson(key, record)]);
  return { client, guard: modRevision(key).is(written), revision: written };
}

export function putJson(key: string, value: unknown): PutOperation<Uint8Array> {
  return put(key, new TextEncoder().encode(JSON.stringify(value)), { contentType: json().contentType });
}

/**
 * Returns the clients by the index of their cell. Rejects unless they are one whole set, or
 * `mayBeCell` and one cluster: services may use a cell of others as their only cluster.
 */
export async function inOrder(
  clients: readonly Client[],
  option: '--from' | '--to',
  mayBeCell = false,
): Promise<readonly Client[]> {
  const records = await Promise.all(
    clients.map(async (client) => {
      const entry = (await client.get(CELL_KEY)) ?? (await client.get(SAVED_CELL_KEY));
      return entry === null ? null : parseCellRecord(entry.value, option);
    }),
  );
  const [first] = records;
  if (clients.length === 1 && (mayBeCell || (first?.count ?? 1) === 1)) return clients;
  const ordered = clients.flatMap((_, index) => {
    const at = records.findIndex((each) => each?.index === index && each.set === first?.set);
    return records[at]?.count === clients.length ? [clients[at]!] : [];
  });
  if (ordered.length === clients.length) return ordered;
  const message =
    `${option} is neither one cluster nor all cells of one set: see \`kvorum cells status\`. ` +
    'New cells need `kvorum cells init` first';
  throw new KvorumError('ERR_CONFIG', message, { details: { option } });
}
