/**
 * Gives the owner of an embedded node a view of it whose calls warn of unknown options, and share
 * no bytes with the node. The HTTP API, etcd's API and the clients of the node call the node
 * itself, so they pay nothing for it.
 */
import type { Watch, WatchBatch } from './api/coordination.ts';
import { DIRECT_CALLS, GROUP_CALLS, GROUPS, type CallSpec } from './api/call-table.ts';
import type { KvorumNode } from './api/kvorum-node.ts';
import { throwWithOwnBytes, withOwnBytes } from './api/own-bytes.ts';
import { withCheck, type OptionNames } from './client/calls/unknown-options.ts';
import { OPTIONS } from './node/remote/arguments.ts';

/** For each call: the position of its options, and their names. */
type Calls = Readonly<Record<string, Parameters<typeof withCheck>[2]>>;

function optionsOf(specs: Readonly<Record<string, CallSpec>>): Calls {
  const rows = Object.entries(specs).map(([method, { takes, options }]) => {
    const names = ['timeoutMs', 'signal', ...Object.keys(OPTIONS[options])];
    return [method, [takes.length, Object.fromEntries(names.map((name) => [name, 1]))]];
  });
  return Object.fromEntries(rows) as Calls;
}

const CLOSE: OptionNames<NonNullable<Parameters<KvorumNode['close']>[0]>> = { drainTimeoutMs: 1 };
const DIRECT: Calls = { ...optionsOf(DIRECT_CALLS), close: [0, CLOSE] };
const IN_GROUPS = Object.fromEntries(GROUPS.map((group) => [group, optionsOf(GROUP_CALLS[group])]));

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

/** Whether each call takes or gives bytes, and not only text and numbers. */
const HAS_BYTES: { readonly node: Record<keyof typeof DIRECT_CALLS, boolean> } & {
  readonly [G in keyof typeof GROUP_CALLS as `node.${G}`]: Record<keyof (typeof GROUP_CALLS)[G], boolean>;
} = {
  node: {
    put: true,
    get: true,
    delete: true,
    deleteRange: true,
    list: true,
    txn: true,
    compact: false,
    watch: true,
    transferLeadership: false,
  },
  'node.leases': { grant: false, renew: false, revoke: false, get: false, list: false },
  'node.locks': {
    acquire: false,
    renew: false,
    release: false,
    get: false,
    list: false,
    break: false,
    breakHolder: false,
  },
  'node.elections': { campaign: false, proclaim: false, resign: false, get: false, observe: false },
  'node.barriers': { enter: false, get: false },
  'node.counters': { add: false, get: false, delete: false },
  'node.members': {
    add: false,
    promote: false,
    demote: false,
    replace: false,
    remove: false,
    createToken: false,
    list: false,
    watch: false,
    upgrade: false,
  },
  'node.dht': { get: true, put: true, providers: true, lookup: true },
  'node.shards': {
    create: false,
    configure: false,
    delete: false,
    list: false,
    get: false,
    watch: false,
    join: false,
    sync: false,
    leave: false,
    move: false,
  },
  'node.inspect': {
    stats: false,
    events: false,
    versions: true,
    locks: false,
    leases: false,
    counters: false,
    shardLoads: false,
    shardHistory: false,
    revisionAt: false,
    usage: true,
  },
};

/** View → its node. */
const nodes = new WeakMap<KvorumNode, KvorumNode>();

export function checkedNode<N extends KvorumNode>(node: N): N {
  const view = viewOf(node, 'node', DIRECT, IN_GROUPS);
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
    // `await using` of Node.js 24 refuses a bound function.
    if (name === String(Symbol.asyncDispose)) return () => method();
    if (!Object.hasOwn(calls, name)) return method;
    const [call, row] = [`${path}.${name}`, calls[name]!];
    const hasBytes = (HAS_BYTES as Record<string, Record<string, boolean>>)[path]![name];
    return withCheck(call, hasBytes === true ? withCopies(name, method, row[0]) : method, row);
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
