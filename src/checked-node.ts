/**
 * Gives the owner of an embedded node a view of it whose calls warn of unknown options, and share
 * no bytes with the node. The HTTP API, etcd's API and the clients of the node call the node
 * itself, so they pay nothing for it.
 */
import type { Watch, WatchBatch } from './api/coordination.ts';
import type { CallGroups } from './api/group-calls.ts';
import type { KvorumNode } from './api/kvorum-node.ts';
import { throwWithOwnBytes, withOwnBytes } from './api/own-bytes.ts';
import { withCheck, type CallTable, type Exact, type OptionNames } from './client/calls/unknown-options.ts';

const CALL = { timeoutMs: 1, signal: 1 } as const;
const WRITE = { ...CALL, once: 1 } as const;
const STATE = { ...CALL, consistency: 1 } as const;
const READ = { ...STATE, revision: 1 } as const;
const SPAN = { prefix: 1, start: 1, end: 1 } as const;
const PAGE = { ...STATE, prefix: 1, after: 1, limit: 1 } as const;
const ACQUIRE = { ...WRITE, lease: 1, ttlMs: 1, waitMs: 1, keepPlace: 1, owner: 1 } as const;
const QUERY = { ...CALL, paths: 1, trace: 1 } as const;
const SHARD_SETTINGS = { drainTimeoutMs: 1, stabilizationMs: 1, maxMovingRatio: 1, paused: 1 } as const;

/** Returns a function that takes the table of `T`. The compiler checks it against the calls. */
function tableOf<T>(): <const Table extends CallTable<T>>(table: Table & NoInfer<Exact<T, Table>>) => Calls {
  return (table) => table;
}

type Calls = Readonly<Record<string, Parameters<typeof withCheck>[2]>>;

const CLOSE: OptionNames<NonNullable<Parameters<KvorumNode['close']>[0]>> = { drainTimeoutMs: 1 };

const DIRECT: Calls = {
  ...tableOf<KvorumNode>()({
    put: [2, { ...WRITE, condition: 1, prev: 1, lease: 1, contentType: 1 }],
    get: [1, READ],
    delete: [1, { ...WRITE, condition: 1, prev: 1 }],
    deleteRange: [1, WRITE],
    list: [0, { ...READ, ...SPAN, limit: 1, cursor: 1, keysOnly: 1, countOnly: 1, sizes: 1, delimiter: 1 }],
    txn: [1, WRITE],
    watch: [0, { ...CALL, ...SPAN, key: 1, from: 1, prev: 1, filter: 1 }],
    compact: [1, WRITE],
    transferLeadership: [1, CALL],
  }),
  close: [0, CLOSE],
};

const GROUPS: Readonly<Record<keyof CallGroups, Calls>> = {
  leases: tableOf<KvorumNode['leases']>()({
    grant: [0, { ...WRITE, ttlMs: 1, owner: 1 }],
    renew: [1, CALL],
    revoke: [1, WRITE],
    get: [1, STATE],
    list: [0, { ...STATE, after: 1 }],
  }),
  locks: tableOf<KvorumNode['locks']>()({
    acquire: [1, { ...ACQUIRE, mode: 1, permits: 1, delayMs: 1 }],
    renew: [2, CALL],
    release: [2, WRITE],
    get: [1, STATE],
    list: [0, { ...STATE, prefix: 1, after: 1 }],
    break: [1, WRITE],
    breakHolder: [2, WRITE],
  }),
  elections: tableOf<KvorumNode['elections']>()({
    campaign: [1, { ...ACQUIRE, value: 1 }],
    proclaim: [2, WRITE],
    resign: [2, WRITE],
    get: [1, STATE],
    observe: [1, CALL],
  }),
  barriers: tableOf<KvorumNode['barriers']>()({ enter: [1, { ...ACQUIRE, parties: 1 }], get: [1, CALL] }),
  counters: tableOf<KvorumNode['counters']>()({ add: [2, WRITE], get: [1, STATE], delete: [1, WRITE] }),
  members: tableOf<KvorumNode['members']>()({
    add: [1, CALL],
    promote: [1, CALL],
    demote: [1, CALL],
    replace: [2, CALL],
    remove: [1, CALL],
    createToken: [0, { ...CALL, ttlMs: 1, role: 1 }],
    list: [0, CALL],
    watch: [0, CALL],
    upgrade: [0, CALL],
  }),
  dht: tableOf<KvorumNode['dht']>()({
    get: [1, QUERY],
    put: [2, { ...QUERY, ttlMs: 1 }],
    providers: [1, QUERY],
    lookup: [1, QUERY],
  }),
  shards: tableOf<KvorumNode['shards']>()({
    create: [1, { ...WRITE, ...SHARD_SETTINGS, shards: 1 }],
    configure: [2, WRITE],
    delete: [1, WRITE],
    list: [0, CALL],
    get: [1, CALL],
    watch: [1, CALL],
    join: [1, { ...WRITE, name: 1, address: 1, appVersion: 1, weight: 1, ttlMs: 1, drainTimeoutMs: 1, shards: 1 }],
    sync: [2, CALL],
    leave: [2, { ...WRITE, abandon: 1 }],
    move: [2, WRITE],
  }),
  inspect: tableOf<KvorumNode['inspect']>()({
    stats: [0, { ...CALL, series: 1, status: 1 }],
    usage: [0, { ...STATE, prefix: 1, delimiter: 1, limit: 1 }],
    events: [0, { ...CALL, after: 1, kind: 1, limit: 1 }],
    versions: [1, { ...STATE, limit: 1 }],
    revisionAt: [1, CALL],
    locks: [0, { ...PAGE, kind: 1, exclude: 1, sort: 1 }],
    leases: [0, { ...STATE, after: 1, limit: 1 }],
    counters: [0, PAGE],
    shardLoads: [1, CALL],
    shardHistory: [2, CALL],
  }),
};

/** Levels from the request of a transaction to its bytes, as in `then[0].put.value`. */
const TXN_DEPTH = 4;

type Call = (...args: unknown[]) => unknown;

/** Makes `method` take and give copies of all bytes. `at`: position of its options. */
function withCopies(name: string, method: Call, at: number): Call {
  const depth = name === 'txn' ? TXN_DEPTH : 1;
  const ownAnswer = name === 'watch' ? (watch: unknown) => ownWatch(watch as Watch) : withOwnBytes;
  return (...args) => {
    // Options have bytes only if they are the first argument: the range of a list or a watch.
    for (let i = 0; i < Math.min(args.length, at || 1); i++) args[i] = withOwnBytes(args[i], depth);
    const answer = method(...args);
    return answer instanceof Promise ? answer.then(ownAnswer, throwWithOwnBytes) : answer;
  };
}

/** Watches of the same keys share their batches, so each watch hands out copies. */
function ownWatch(shared: Watch): Watch {
  const watch: Watch = {
    get position() {
      return shared.position;
    },
    poll: () => withOwnBytes(shared.poll()),
    next: () => shared.next().then<IteratorResult<WatchBatch>>(withOwnBytes),
    return: () => shared.return!(),
    changed: (callback) => shared.changed(callback),
    close: () => shared.close(),
    [Symbol.asyncIterator]: () => watch,
  };
  return watch;
}

/** Paths of the calls that take or give bytes. All others have only text and numbers. */
const HAS_BYTES = /^node\.(?:put|get|delete|deleteRange|list|txn|watch|dht\.\w+|inspect\.(?:versions|usage))$/u;

/** View → its node. */
const nodes = new WeakMap<KvorumNode, KvorumNode>();

export function checkedNode<N extends KvorumNode>(node: N): N {
  const view = viewOf(node, 'node', DIRECT, GROUPS);
  nodes.set(view, node);
  return view;
}

/** Returns the node behind a view, for a server: it needs no check of options, and no copies. */
export function uncheckedNode(view: KvorumNode): KvorumNode {
  return nodes.get(view) ?? view;
}

/** Returns a proxy, since the node has private fields and its owner may replace its methods. */
function viewOf<T extends object>(target: T, path: string, calls: Calls, groups: Readonly<Record<string, Calls>>): T {
  const views = new Map<PropertyKey, { readonly of: unknown; readonly view: unknown }>();
  const viewOfField = (name: string, value: unknown): unknown => {
    if (Object.hasOwn(groups, name)) return viewOf(value as object, `${path}.${name}`, groups[name]!, {});
    if (typeof value !== 'function' || name === 'constructor') return value;
    const method = value.bind(target) as Call;
    if (!Object.hasOwn(calls, name)) return method;
    const [call, row] = [`${path}.${name}`, calls[name]!];
    return withCheck(call, HAS_BYTES.test(call) ? withCopies(name, method, row[0]) : method, row);
  };
  return new Proxy(target, {
    get: (_, key) => {
      const value: unknown = Reflect.get(target, key);
      const known = views.get(key);
      if (known !== undefined && known.of === value) return known.view;
      const view = viewOfField(String(key), value);
      views.set(key, { of: value, view });
      return view;
    },
  });
}
