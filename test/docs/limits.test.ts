import { expect, test } from 'vitest';

import { DEFAULT_TIMEOUT_MS, MAX_LOCK_DELAY_MS, MAX_TIMEOUT_MS } from '../../src/api/limits.ts';
import { DEFAULT_TUNING } from '../../src/dht/tuning.ts';
import { DEFAULT_SETTINGS, LIMITS } from '../../src/gossip/index.ts';
import { DEDUP_LIMITS, KEEP_KEYS_MS } from '../../src/kv/dedup-table.ts';
import { DEFAULT_QUOTA_BYTES } from '../../src/kv/settings.ts';
import * as machine from '../../src/machine/limits.ts';
import { MAX_MEMBERS } from '../../src/node/records/cluster-map.ts';
import { DEFAULT_LIMITS } from '../../src/node/options/options.ts';
import { MAX_FRAME_BYTES, MAX_INFLIGHT, MAX_STREAMS } from '../../src/node/remote/protocol.ts';
import { readPage, tableRows } from '../support/pages.ts';

const KIB = 1024;
const HOUR_MS = 3_600_000;

const count = (value: number): string => value.toLocaleString('en-US');

function size(bytes: number): string {
  if (bytes % KIB ** 3 === 0) return `${bytes / KIB ** 3} GiB`;
  return bytes % KIB ** 2 === 0 ? `${bytes / KIB ** 2} MiB` : `${bytes / KIB} KiB`;
}

/** First cell of a row, and what its second cell begins with. */
const EXPECTED: Readonly<Record<string, string>> = {
  key: size(DEFAULT_LIMITS.maxKeyBytes),
  'keys, values and history, with 64 bytes a version': size(DEFAULT_QUOTA_BYTES),
  leases: count(machine.MAX_LEASES),
  'locks in use, with all their waiters': count(machine.MAX_LOCK_RECORDS),
  'waiters for one name': count(machine.MAX_QUEUE),
  'lock delay': `${MAX_LOCK_DELAY_MS / HOUR_MS} h`,
  counters: count(machine.MAX_COUNTERS),
  'idempotency keys': count(DEDUP_LIMITS.maxKeys),
  'memory of keys and sessions: about 240 bytes a key, 440 an unanswered write': size(DEDUP_LIMITS.maxBytes),
  'time for which an idempotency key is kept': `${KEEP_KEYS_MS / HOUR_MS} h`,
  'unanswered writes of one session': count(DEDUP_LIMITS.maxWindow),
  'shard spaces': count(machine.MAX_SPACES),
  'shards of all spaces': count(machine.MAX_SHARDS_OF_ALL),
  'instances of one space': count(machine.MAX_INSTANCES),
  'members, learners included': count(MAX_MEMBERS),
  'metadata of a node': `${LIMITS.metadataBytes} bytes`,
  'nodes known to gossip, agents included': count(DEFAULT_SETTINGS.maxMembers),
  'members that a node probes and gossips to': `about ${DEFAULT_SETTINGS.neighbours}`,
  'writes and reads that wait for their answer': count(DEFAULT_LIMITS.maxPending),
  'proposed and not yet committed': size(DEFAULT_LIMITS.maxUncommittedBytes),
  'applied and not yet in the store': size(DEFAULT_LIMITS.maxOverlayBytes),
  'log kept for members that fall behind': size(DEFAULT_LIMITS.logKeepBytes),
  'time-out of a call': `${DEFAULT_TIMEOUT_MS / 1000} s, up to ${MAX_TIMEOUT_MS / 1000} s`,
  'clients (`kvorum://`) of a node': count(DEFAULT_LIMITS.maxClients),
  'unanswered calls of one client': count(MAX_INFLIGHT),
  'watches and observations of one client': count(MAX_STREAMS),
  'request or answer': size(MAX_FRAME_BYTES),
  'nodes that keep a record': String(DEFAULT_TUNING.k),
  'life of a provider record': `${DEFAULT_TUNING.providerTtlMs / 60_000} min`,
  'searches at a time on a node': String(DEFAULT_TUNING.maxQueries),
  'requests of one search': String(DEFAULT_TUNING.maxRequestsPerQuery),
};

test('the numbers on the pages of limits are those of the code', () => {
  const rows = [
    ...tableRows(readPage('docs/reference/limits.md'), 2),
    ...tableRows(readPage('docs/internals/limits.md'), 4),
  ];
  const listed = new Map(rows.map(([name = '', value = '']) => [name, value]));
  for (const [name, value] of Object.entries(EXPECTED)) {
    expect(listed.get(name)?.startsWith(value), `${name}: ${value}`).toBe(true);
  }
});
