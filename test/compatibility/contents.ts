/**
 * Contents of the data directory of a released version: one example of everything that users store.
 */
import type { EmbeddedNode, NodeOptions } from '../../src/index.ts';

export const SECRET = 'secret of the released data directory';

/** Replicated settings, which a later start finds even without options. */
export const STORE: NodeOptions['store'] = { quotaBytes: 123_456_789, keepRevisions: 5000 };

const DAY_MS = 24 * 60 * 60 * 1000;
const KEYS = ['orders/1', 'käse/日本語', 'a b+c%d', '\u0001\u007F', 'x'.repeat(300)];
const REWRITTEN = new Set(['large', 'versions']);

/** Fills an empty node, by calls that every release has. */
export async function fill(node: EmbeddedNode): Promise<void> {
  for (const key of KEYS) await node.put(key, `value of ${key}`, { contentType: 'text/plain' });
  await node.put('empty', '');
  await node.put(
    'bytes',
    Uint8Array.from({ length: 256 }, (_, byte) => byte),
  );
  for (let version = 1; version <= 5; version++) await node.put('versions', `v${version}`);
  // From format 4 on, a value of 4 KiB or more is in a value file. The first one stays as history.
  for (const version of ['first', 'second']) await node.put('large', `${version} `.repeat(700));
  await node.put('deleted', 'x');
  await node.delete('deleted');

  const { id: lease } = await node.leases.grant({ ttlMs: DAY_MS, owner: { host: 'released' } });
  await node.put('leased', 'as long as the lease', { lease });
  await node.locks.acquire('refund/42', { lease, owner: 'released' });
  await node.locks.acquire('config', { lease, mode: 'read' });
  await node.locks.acquire('pool', { lease, permits: 3 });
  await node.elections.campaign('relay', { lease, value: 'released' });
  await node.counters.add('visits', 41);
  await fetchText(`${node.url}/v1/services/payments/p1`, {
    method: 'PUT',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify({ address: '127.0.0.1:9', ttl: '24h' }),
  });
  await addOnce(node);
}

/**
 * The same idempotent request each time: it is executed once, also if a later version repeats it.
 */
export async function addOnce(node: EmbeddedNode): Promise<number> {
  return (await node.counters.add('once', 1, { once: { key: 'add-once' } })).value;
}

/**
 * Everything that `fill` has written, as JSON, without values that depend on the time of the call.
 */
export async function read(node: EmbeddedNode): Promise<unknown> {
  const { entries, revision } = await node.list();
  const history: (string | undefined)[] = [];
  for (const { key, createRevision, modRevision } of entries.filter((entry) => REWRITTEN.has(entry.key))) {
    for (let at = createRevision; at <= modRevision; at++) {
      history.push(textOf((await node.get(key, { revision: at })).entry?.value));
    }
  }
  const leases = (await node.leases.list()).map((lease) => ({ ...lease, remainingMs: null }));
  const { clusterId, name, leader, members } = node.cluster();
  const metrics = await fetchText(`${node.url}/metrics`);
  return JSON.parse(
    JSON.stringify({
      revision,
      entries: entries.map((entry) => ({ ...entry, value: 'value' in entry ? textOf(entry.value) : null })),
      history,
      leases,
      locks: await node.locks.list(),
      election: await node.elections.get('relay'),
      visits: (await node.counters.get('visits')).value,
      services: JSON.parse(await fetchText(`${node.url}/v1/services/payments`)) as unknown,
      quotaBytes: Number(/^kvorum_kv_quota_bytes\S* (\S+)$/m.exec(metrics)?.[1]),
      cluster: { clusterId, name, leader, members: members.map(({ id, peerId, role }) => ({ id, peerId, role })) },
    }),
  ) as unknown;
}

/** One character for each byte, because the bytes may be invalid UTF-8. */
function textOf(bytes: Uint8Array | undefined): string | undefined {
  return bytes === undefined ? undefined : Buffer.from(bytes).toString('latin1');
}

async function fetchText(url: string, init?: RequestInit): Promise<string> {
  const response = await fetch(url, init);
  const body = await response.text();
  if (!response.ok) throw new Error(`${url}: ${response.status} ${body}`);
  return body;
}
