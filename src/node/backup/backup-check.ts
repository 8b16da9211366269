/**
 * Decides whether a backup can be restored. `save`, `verify` and `restore` read their records
 * through `restorable`, so they accept the same files.
 *
 * The check rehearses the restore on a state machine that stores nothing. Memory holds the index of
 * the keys, as on a member, and one chunk of values.
 */
import type { StoreContent } from '../../api/snapshot.ts';
import { compareBytes } from '../../base/bytes.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import type { RecordView } from '../../kv/types.ts';
import { FEATURE_LEVEL } from '../../machine/feature-level.ts';
import { Machine } from '../../machine/machine.ts';
import { checkSum } from '../../machine/state-sum.ts';
import { EMPTY_CONFIGURATION, encodeConfiguration } from '../../raft/configuration.ts';
import { corrupt } from '../../storage/record.ts';
import { damagedAt, offsetOfRecord } from '../../storage/snapshot-file/snapshot-format.ts';
import type { SnapshotReader } from '../../storage/snapshot-file/snapshot-reader.ts';
import type { StateRecord } from '../../storage/types.ts';
import { withRecord } from '../replica/repair/verified-snapshot.ts';
import type { Origin } from './new-cluster.ts';
import { originOf } from './store-content.ts';

const ignore = (): undefined => undefined;
const NO_STORE: RecordView = { get: ignore, put: ignore, delete: ignore, append: ignore, erase: ignore };

/** Creates the error for a fault of one record of a chunk, or of the records as a whole. */
type Refuse = (why: string, place?: readonly [record: StateRecord, chunk: readonly StateRecord[]]) => KvorumError;

/** Returns the state of a snapshot file. Its records reject as `restorable` and the reader do. */
export function originOfFile(reader: SnapshotReader): Origin {
  const { index, term, sum } = reader.header;
  const origin = { position: { index, term, sum }, records: reader.chunks(), entries: [], committed: index };
  const refuse: Refuse = (why, place) =>
    place === undefined
      ? corrupt(`the snapshot is damaged: ${why}`)
      : damagedAt(offsetOfRecord(...place, reader.bytes), why);
  return { ...origin, cluster: reader.header, records: restorable(origin, refuse) };
}

/**
 * Returns the state of a file in etcd's format. The content of an etcd keeps its history and
 * leases. That of Kvorum is restored as its own snapshots are: a client whose lease went on would
 * trust in locks and shards that the file lacks.
 */
export function originOfEtcdFile(content: StoreContent & { readonly isOfKvorum: boolean }): Origin {
  const origin = originOf(content, !content.isOfKvorum);
  return { ...origin, records: restorable(origin, (why) => corrupt(`the snapshot is damaged: ${why}`)) };
}

/** Reads all records of a backup, and rejects if a restore would. */
export async function checkBackup({ records }: Origin): Promise<void> {
  for await (const _ of records);
}

/** Passes the records on. Rejects with ERR_CORRUPT or ERR_DATA_VERSION before it ends. */
async function* restorable(origin: Origin, refuse: Refuse): AsyncGenerator<readonly StateRecord[], void, undefined> {
  const machine = new Machine(NO_STORE);
  let last: Uint8Array | null = null;
  for await (const chunk of origin.records) {
    for (const record of chunk) {
      try {
        if (last !== null && compareBytes(record.key, last) <= 0) throw corrupt('a record is repeated or out of order');
        machine.restore(record);
      } catch (error) {
        if (KvorumError.is(error, 'ERR_DATA_VERSION')) throw error;
        throw refuse(withRecord(messageOf(error), record), [record, chunk]);
      }
      last = record.key;
    }
    yield chunk;
  }
  try {
    rehearse(machine, origin);
  } catch (error) {
    // Without a sum, a missing record shows only as a contradiction, which can fail in any way.
    throw KvorumError.is(error, 'ERR_DATA_VERSION') ? error : refuse(messageOf(error));
  }
}

function rehearse(machine: Machine, { position, isImport = false }: Origin): void {
  checkSum(machine.restoredSum, position);
  machine.restored();
  if (machine.appliedIndex !== position.index) {
    throw corrupt(`its records are at log index ${machine.appliedIndex} instead of ${position.index}`);
  }
  machine.enterCluster({
    above: Math.max(machine.appliedNumber, machine.revision),
    committedRevision: machine.revision,
    timeMs: machine.time,
    featureLevel: FEATURE_LEVEL,
    configuration: encodeConfiguration(EMPTY_CONFIGURATION),
    isImport,
  });
}
