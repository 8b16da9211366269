/** Calls, requests and commands whose outcomes are compared with those of a release. */
import type * as ClientExports from '../../../src/client/index.ts';

class ObjectId {
  toString(): string {
    return '65a1';
  }
  toJSON(): string {
    return '65a1';
  }
}

// Values as JavaScript programs have them: from a database, a query string or the environment.
const NAMES = ['a', 'a/b', 'a~1b', '~0/a//b', 'ü %2F?', '', 42, 42n, new ObjectId(), null];
const NUMBERS = [2, '2', 2n, 0, -1, 1.5, null];
const FLAGS = [true, 'true', 1, null];
const DURATIONS = ['5s', 5000, '5000', null];
const OWNERS = [undefined, 'me', { at: new Date(0) }, null];
const IDS = [String, Number, BigInt];

type Call = (client: ClientExports.Client, value: never, exports: typeof ClientExports) => Promise<unknown>;

async function closed(opening: Promise<{ close(): Promise<void> }>): Promise<object> {
  const handle = await opening;
  await handle.close();
  return { ...handle };
}

async function first(stream: AsyncIterable<unknown>): Promise<unknown> {
  const items = stream[Symbol.asyncIterator]();
  const { value } = (await items.next()) as { value: unknown };
  await items.return?.();
  return value;
}

const leaseId = async (client: ClientExports.Client): Promise<string> => (await client.lease()).id;
const to = (type: (value: unknown) => never, value: unknown): never => type(value);

/** Each call is made with each value of its row. The text of the function is its label. */
export const CALLS: readonly (readonly [values: readonly unknown[], ...calls: Call[]])[] = [
  [
    NAMES,
    (c, x) => c.put(x, 'v'),
    (c, x) => c.get(x),
    (c, x) => c.put('k', x),
    (c, x) => c.list({ prefix: x }),
    (c, x) => c.withLock(x, () => c.locks.get(x)),
    (c, x) => closed(c.semaphore(x, 2)),
    (c, x) => c.counter(x).add(1),
    (c, x) => c.withElection(x, () => c.election(x).leader()),
    (c, x) => c.barrier(x, 1).enter(),
    (c, x) => c.locks.list({ after: x }),
    (c, x) => c.put('k', 'v', { once: { key: x ?? 'k' } }),
    (c, x) => closed(c.services.register(x, { address: 'h:1' })),
    (c, x) => c.shards(x).create({ shards: 16 }),
    (c, x) => closed(c.election('e').campaign({ value: x })),
    (c, x) => closed(c.scoped('s/').lock(x)),
  ],
  [
    NUMBERS,
    (c, x) => c.list({ limit: x }),
    (c, x) => first(c.entries({ limit: x })),
    (c, x) => c.counter('n').add(x),
    (c, x) => closed(c.semaphore('s', x)),
    (c, x) => c.put('k', 'v', { condition: x }),
    (c, x) => c.locks.break('l', { token: x ?? 1 }),
    (c, x, k) => c.txn({ if: [k.version('k').is(x)] }),
  ],
  [
    FLAGS,
    (c, x) => c.put('k', 'v', { prev: x }),
    (c, x) => c.delete('none', { prev: x }),
    (c, x) => first(c.watch({ key: 'k', initial: true, prev: x })),
  ],
  [
    DURATIONS,
    (c, x) => c.get('k', { timeout: x }),
    (c, x) => c.put('t', 'v', { ttl: x }),
    (c, x) => closed(c.lock('l', { ttl: x, wait: x })),
    (c, x) => closed(c.lease({ ttl: x })),
  ],
  [
    OWNERS,
    (c, x) => c.withLock('l', { owner: x }, () => c.locks.get('l')),
    async (c, x) => c.withLock('l', { lease: await c.lease({ owner: x }) }, () => c.locks.get('l')),
  ],
  [
    IDS,
    async (c, x) => c.put('t', 'v', { lease: to(x, await leaseId(c)) }),
    async (c, x) => c.revoke(to(x, await leaseId(c))),
    async (c, x) => c.get('k', { revision: to(x, (await c.put('k', 'v')).revision) }),
    async (c, x) => first(c.watch({ key: 'k', from: to(x, (await c.put('k', 'v')).revision) })),
  ],
  [[0, 200], (c, x) => c.withLock('l', () => c.lock('l', { wait: x })), (c, x) => c.barrier('b', 2).enter({ wait: x })],
  [[2e4, 2e6], (c, x) => c.put('zz', 'v'.repeat(x))],
  [[{}, { filter: undefined }], (c, x) => c.get('k', x), (c, x) => c.members.list(x)],
];

const listOf = (text: string): string[] => text.trim().split(/\s*[|\n]\s*/u);

/** METHOD PATH [BODY]. Each is also sent with an unknown option, and with a wrong token. */
export const REQUESTS = listOf(`
  PUT /v1/kv/h v | PUT /v1/kv/h?prev=true&ttl=1m v | PUT /v1/kv/h?lease=1 v | PUT /v1/kv/a//b v | GET /v1/kv/h
  HEAD /v1/kv/h | GET /v1/kv/none | GET /v1/kv/h?versions | GET /v1/kv/h?revision=9000000000000000 | PATCH /v1/kv/h
  GET /v1/kv?limit=2 | GET /v1/kv?delimiter=/ | DELETE /v1/kv | DELETE /v1/kv/h | POST /v1/txn { | GET /v1/watch
  POST /v1/txn {"then":[{"put":{"key":"h","value":"v"}}]} | POST /v1/leases {"ttl":"1h"} | POST /v1/leases/1/renew
  POST /v1/locks/h%2F1/acquire {"ttl":"1h"} | POST /v1/locks/h%2F1/acquire {"wait":100} | GET /v1/locks/h%2F1
  POST /v1/locks/h~11/acquire {"ttl":"1h"} | POST /v1/locks/h%2F1/renew {"token":1} | GET /v1/locks/h/1 | GET /v1/locks
  POST /v1/elections/h/campaign {"ttl":"1h"} | GET /v1/elections/h | GET /v1/elections/h/observe | GET /v1/counters
  POST /v1/barriers/hb/enter {"parties":1} | POST /v1/counters/h/add | POST /v1/counters/h/add {"delta":"2"}
  PUT /v1/services/h/1 {"address":"h:1","ttl":"1h"} | GET /v1/services/h | GET /v1/services | DELETE /v1/services/h/2
  PUT /v1/shards/h {} | GET /v1/shards/h | GET /v1/shards/h/owner?key=1 | GET /v1/cluster | GET /v1/cluster/watch
  DELETE /v1/cluster/members/n1 | POST /v1/cluster/transfer-leadership {} | POST /v1/cluster/tokens {} | GET /v1/access
  GET /v1/access/me | GET /v1/usage | GET /v1/cells | GET /v1/snapshot | GET /readyz | GET /livez | GET /metrics`);

/** Each runs with -o json. $401 and the like are gateways that answer with this status. */
export const COMMANDS = listOf(`
  put c v | put c v --if-absent | get c | get none | ls c | ls --limit x | del c | del none | counter c/1 --add 2
  lock c/1 -- true | lock c/1 -- false | lock none --inspect | sem c --permits 2 -- true | elect c --once -- true
  barrier c --parties 2 --wait 100ms | lease grant | lease get 1 | service deregister a/b c | shards create c/1
  shards owner none k | member list | member remove n1 | member promote none | status | upgrade | usage keys
  snapshot save s.kvorum | snapshot verify s.kvorum | snapshot verify none | snapshot verify wrong | snapshot verify .
  snapshot restore s.kvorum --data-dir restored | kit runs none | undo c --revision 1 --yes | access show | nonsense
  start --data-dir . --http 127.0.0.1:0 | get c --http-token-file wrong | status --http-token-file wrong
  doctor --http-token-file wrong | snapshot save t --http-token-file wrong | get c --endpoints $401
  put c v --endpoints $413 | get c --endpoints $502`);
