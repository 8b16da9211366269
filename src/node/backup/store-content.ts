/** Converts between the records of a state and the content that moves from and to etcd. */
import type { StoreContent, StoredLease, StoredVersion } from '../../api/snapshot.ts';
import {
  historyKey,
  historyKeyRevision,
  historyKeySubOperation,
  isHistoryKey,
  RecordReader,
  RecordWriter,
  type HistoryRecord,
} from '../../kv/record.ts';
import {
  DEFAULT_KEEP_MS,
  DEFAULT_KEEP_REVISIONS,
  DEFAULT_QUOTA_BYTES,
  encodeSettings,
  settingsKey,
} from '../../kv/settings.ts';
import type { KvState } from '../../kv/types.ts';
import { ACCESS_KEY, type AccessPolicy, type AccessRecord } from '../../machine/access/policy.ts';
import { FEATURE_LEVEL } from '../../machine/feature-level.ts';
import { encodeMeta, metaKey } from '../../machine/meta.ts';
import { decodeRecord, encodeRecord, recordKey, recordName } from '../../machine/record-table.ts';
import { LEASE_CODEC, TABLES } from '../../machine/tables.ts';
import type { StateRecord, StateSnapshot } from '../../storage/types.ts';
import type { Origin } from './new-cluster.ts';

/** Size of the records that are read or written at once. */
const CHUNK_BYTES = 1024 * 1024;
/** An imported state stands for the first entry of a log. */
const POSITION = { index: 1, term: 1 } as const;

/** The versions of the policy are left out, since they have the hashes of passwords. */
export async function contentOf(
  state: Pick<StateSnapshot, 'read'>,
  { revision, compactedRevision }: KvState,
  policy: AccessPolicy | null,
): Promise<StoreContent> {
  const leases: StoredLease[] = [];
  for await (const records of recordsOf(state, Uint8Array.of(TABLES.leases), (key) => key[0] === TABLES.leases)) {
    for (const { key, value } of records) {
      leases.push({ id: recordName(key), ttlMs: LEASE_CODEC.decode(decodeRecord(key, value).value).ttlMs });
    }
  }
  async function* versions(): AsyncGenerator<readonly StoredVersion[], void, undefined> {
    const reader = new RecordReader();
    for await (const records of recordsOf(state, historyKey(0, 0), isHistoryKey)) {
      yield records.map((record) => versionOf(record, reader)).filter(({ key }) => key !== ACCESS_KEY);
    }
  }
  return { revision, compactedRevision, leases, policy, versions };
}

/** Reads the records after a key, as long as they belong to its table. */
async function* recordsOf(
  state: Pick<StateSnapshot, 'read'>,
  first: Uint8Array,
  isInTable: (key: Uint8Array) => boolean,
): AsyncGenerator<readonly StateRecord[], void, undefined> {
  for (let after = first; ;) {
    const { records, done } = await state.read(after, CHUNK_BYTES);
    const inTable = records.filter(({ key }) => isInTable(key));
    yield inTable;
    if (done || inTable.length < records.length) return;
    after = records.at(-1)?.key ?? after;
  }
}

function versionOf(record: StateRecord, reader: RecordReader): StoredVersion {
  const revision = historyKeyRevision(record.key);
  const subOperation = historyKeySubOperation(record.key);
  reader.read(revision, subOperation, record.value);
  const { key, createRevision, version, lease, value } = reader;
  return { revision, subOperation, key, createRevision, version, lease, value };
}

/** Returns the state for a new cluster. Its policy takes the revision after the content. */
export function originOf(content: StoreContent, isImport = true): Origin {
  return {
    position: POSITION,
    records: stateRecords(content, isImport),
    entries: [],
    committed: POSITION.index,
    isImport,
  };
}

async function* stateRecords(
  content: StoreContent,
  isImport: boolean,
): AsyncGenerator<readonly StateRecord[], void, undefined> {
  const { compactedRevision, policy } = content;
  const writer = new RecordWriter();
  const recordOf = (version: HistoryRecord): StateRecord => ({
    key: historyKey(version.revision, version.subOperation),
    value: writer.encode(version),
  });
  let chunk: StateRecord[] = [];
  let bytes = 0;
  for await (const versions of content.versions()) {
    for (const version of versions) {
      const record = recordOf({ ...version, contentType: null, author: null });
      chunk.push(record);
      bytes += record.value.length;
    }
    if (bytes < CHUNK_BYTES) continue;
    yield chunk;
    [chunk, bytes] = [[], 0];
  }
  const revision = policy === null ? content.revision : content.revision + 1;
  if (policy !== null) chunk.push(recordOf(policyVersion(policy, revision, isImport)));
  const settings = { keepMs: DEFAULT_KEEP_MS, quotaBytes: DEFAULT_QUOTA_BYTES, floor: compactedRevision, marks: [] };
  yield [
    ...chunk,
    { key: settingsKey(), value: encodeSettings(settings) },
    ...leaseRecords(content),
    { key: metaKey(), value: metaOf(revision, compactedRevision) },
  ];
}

function policyVersion(policy: AccessPolicy, revision: number, isImported: boolean): HistoryRecord {
  const record: AccessRecord = { policy, revoked: {}, ...(isImported && { isImported }) };
  return {
    revision,
    subOperation: 0,
    key: ACCESS_KEY,
    createRevision: revision,
    version: 1,
    lease: null,
    contentType: 'application/json',
    author: null,
    value: Buffer.from(JSON.stringify(record)),
  };
}

/** etcd does not record who has created a lease. With authentication, no anonymous caller has. */
function leaseRecords({ leases, policy }: StoreContent): readonly StateRecord[] {
  const principal = policy?.enforce === true ? null : 'anonymous';
  const common = { owner: null, counter: 0, ofLock: false, principal, isReusable: true } as const;
  return leases
    .toSorted((a, b) => (a.id < b.id ? -1 : 1))
    .map(({ id, ttlMs }) => {
      const key = recordKey(TABLES.leases, id);
      return { key, value: encodeRecord(key, LEASE_CODEC.encode({ ...common, ttlMs, remainingMs: ttlMs })).bytes };
    });
}

function metaOf(revision: number, compactedRevision: number): Uint8Array {
  return encodeMeta({
    appliedIndex: POSITION.index,
    appliedTerm: POSITION.term,
    time: 0,
    featureLevel: FEATURE_LEVEL,
    numberOffset: 0,
    kv: { revision, compactedRevision, keepRevisions: DEFAULT_KEEP_REVISIONS, digest: [0, 0] },
    configurationData: new Uint8Array(0),
  });
}
