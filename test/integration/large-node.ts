/**
 * Fake node with a large state: a real state machine answers its lists, as in a node whose log has
 * been applied. So the routes and the pages above them work with real sizes, without a cluster.
 */
import { encodeRecord } from '../../src/client/services/instance-encoding.ts';
import { instanceKey } from '../../src/client/services/instance.ts';
import { finish } from '../../src/kv/slices.ts';
import { KvApi } from '../../src/node/api/kv-api.ts';
import { RequestHandler } from '../../src/node/api/request-handler.ts';
import { EntryTimes } from '../../src/node/inspect/entry-times.ts';
import { InspectApi } from '../../src/node/inspect/inspect-api.ts';
import type { LongRead } from '../../src/node/replica/pacing/long-reads.ts';
import type { Replica } from '../../src/node/replica/replica.ts';
import type { ListOptions, ReadOptions } from '../../src/api/kvorum-node.ts';
import { FakeNode } from '../support/http/fake-node.ts';
import { Driver, put } from '../machine/harness.ts';

export interface Sizes {
  readonly keys: number;
  readonly locks: number;
  readonly instances: number;
}

const KEYS_A_FOLDER = 40_000;
const INSTANCES_A_SERVICE = 8;
const FIRST_YEAR = 2001;
const VALUE = JSON.stringify({ state: 'paid', total: 1290, currency: 'EUR' });
/** Interval of the names that have waiters. */
const CONTENDED = 500;

export function largeNode({ keys, locks, instances }: Sizes): FakeNode {
  const driver = new Driver({ quotaBytes: 0 });
  driver.time = Date.now();
  const { machine } = driver;
  for (let at = 0; at < keys; at++) {
    const folder = FIRST_YEAR + Math.floor(at / KEYS_A_FOLDER);
    machine.kv.put(put(`shop/orders/${folder}/${String(at).padStart(7, '0')}`, VALUE));
  }
  for (let at = 0; at < instances; at++) {
    const service = `service-${String(Math.floor(at / INSTANCES_A_SERVICE)).padStart(2, '0')}`;
    const [status, note] = at % 50 === 7 ? (['warning', 'draining'] as const) : (['passing', null] as const);
    const record = {
      address: `10.0.0.${at}:8080`,
      version: '1.4.2',
      weight: 1,
      metadata: {},
      status,
      note,
      node: '101',
    };
    const key = instanceKey(service, `instance-${at}`);
    machine.kv.put(put(Buffer.from(key).toString('latin1'), encodeRecord(record), driver.grant(3_600_000)));
  }
  for (let at = 0; at < locks; at++) {
    const name = `stock/${String(at).padStart(5, '0')}`;
    driver.hold(name, { owner: JSON.stringify(`inventory-${at % 20}`) });
    if (at % CONTENDED === 0) for (let n = 0; n <= at / CONTENDED / 4; n++) driver.wait(name);
  }
  return withState(driver);
}

function withState({ machine }: Driver): FakeNode {
  const node = new FakeNode();
  const env = { now: () => performance.now(), wallTime: () => Date.now() };
  const readLong = (read: LongRead): void => read.resolve(finish(read.begin(machine)));
  const replica = { machine, loading: false, trust: { refusal: null }, readLong } as unknown as Replica;
  const calls = new RequestHandler(replica, env as never, node.limits);
  const kv = new KvApi(calls);
  const lessor = (): unknown => ({ remainingMs: () => null });
  const inspect = new InspectApi({
    env,
    replica,
    calls,
    lessor,
    times: new EntryTimes(),
  } as never);
  // There is no log that could confirm a linearizable read.
  const stale = <T extends ReadOptions>(options: T): T => ({ ...options, consistency: 'stale' });
  const script = (method: string, answer: (options: never, ...args: never[]) => unknown): void => {
    node.script.set(method, (...args) => answer(args.at(-1) as never, ...(args.slice(0, -1) as never[])));
  };
  script('list', (options: ListOptions) => kv.list(stale(options)));
  script('get', (options: ReadOptions, key: string) => kv.get(key, stale(options)));
  script('inspect.versions', (options: ReadOptions, key: string) => inspect.versions(key, stale(options)));
  script('inspect.locks', (options: ReadOptions) => inspect.locks(stale(options)));
  script('inspect.leases', (options: ReadOptions) => inspect.leases(stale(options)));
  return node;
}
