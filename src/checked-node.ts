/**
 * Gives the owner of an embedded node a view of it whose calls refuse the same options and ranges
 * as those of a client, and share no bytes with the node. The HTTP API, etcd's API and the clients
 * of the node call the node itself, so they pay nothing for it.
 */
import type { Watch, WatchBatch } from './api/coordination.ts';
import { DIRECT_CALLS, GROUP_CALLS, GROUPS, type CallSpec } from './api/call-table.ts';
import type { KvorumNode } from './api/kvorum-node.ts';
import { throwWithOwnBytes, withOwnBytes } from './api/own-bytes.ts';
import { checkCursorHasRange, deletedSpan, type DeletedRange } from './client/bytes.ts';
import { checkNames, GUARD, withCheck, type CallRow, type OptionNames } from './client/calls/unknown-options.ts';
import { OPTIONS } from './node/remote/arguments.ts';

interface CheckedCall {
  /** Position of the options, and their names. */
  readonly options: CallRow;
  readonly hasBytes?: true | undefined;
}

type Calls = Readonly<Record<string, CheckedCall>>;

const GUARDS = new Set(['condition', 'prefix', 'key']);

/** Further checks of the arguments of a call. They may replace an argument. */
const PREPARATIONS: Readonly<Record<string, (args: unknown[]) => void>> = {
  'node.list': ([options]) => checkCursorHasRange(options ?? {}),
  'node.deleteRange': (args) => {
    const range = args[0] as DeletedRange;
    checkNames('node.deleteRange', range, { prefix: 1, start: 1, end: 1, all: 1 });
    const span = deletedSpan(range);
    // The binary protocol has no `all`.
    if ('all' in range) args[0] = span;
  },
  'node.txn': ([given]) => {
    const request = given as Parameters<KvorumNode['txn']>[0];
    checkNames('node.txn', request, { if: GUARD, then: 1, else: 1 });
    for (const step of [request.then, request.else].flat()) {
      if (step && 'delete' in step && !('key' in step.delete)) deletedSpan(step.delete);
    }
  },
};

function callsOf(specs: Readonly<Record<string, CallSpec>>): Calls {
  const rows = Object.entries(specs).map(([method, { takes, options, hasBytes }]) => {
    const names = ['timeoutMs', 'signal', ...Object.keys(OPTIONS[options])];
    return [
      method,
      {
        options: [takes.length, Object.fromEntries(names.map((name) => [name, GUARDS.has(name) ? GUARD : 1]))],
        hasBytes,
      },
    ];
  });
  return Object.fromEntries(rows) as Calls;
}

const CLOSE: OptionNames<NonNullable<Parameters<KvorumNode['close']>[0]>> = { drainTimeoutMs: 1 };
const DIRECT: Calls = { ...callsOf(DIRECT_CALLS), close: { options: [0, CLOSE] } };
const IN_GROUPS = Object.fromEntries(GROUPS.map((group) => [group, callsOf(GROUP_CALLS[group])]));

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
    if (!Object.hasOwn(calls, name)) return method;
    const { options, hasBytes } = calls[name]!;
    const call = `${path}.${name}`;
    const copying = hasBytes === true ? withCopies(name, method, options[0]) : method;
    return withCheck(call, copying, options, PREPARATIONS[call]);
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
