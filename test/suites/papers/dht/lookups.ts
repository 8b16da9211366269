/** Look-ups of random keys by random nodes, each compared with the correct result. */
import type { Contact, QueryOptions, QueryResult } from '../../../../src/dht/index.ts';
import { keyOf } from '../../../dht/network.ts';
import type { Network, SimNode } from '../../../dht/network.ts';
import { mean } from '../statistics.ts';
import { closestInOrder, inOrder, K } from './static-network.ts';

export interface Lookup {
  /** The look-up found exactly the k closest running nodes. */
  readonly exact: boolean;
  /** The look-up found the closest honest node. */
  readonly found: boolean;
  readonly requests: number;
  readonly failures: number;
  readonly hops: number;
  readonly elapsedMs: number;
}

export interface Truth {
  /** Nodes that can answer. */
  readonly present: readonly SimNode[];
  /** Nodes that answer correctly; default: all that can answer. */
  readonly honest?: readonly SimNode[];
}

/**
 * All look-ups start at the same moment. So none profits from changes that another one made to the
 * tables, and the network does not repair itself in between.
 */
export function lookupsAtOnce(
  network: Network,
  { present, honest = present }: Truth,
  count: number,
  name: string,
  options: QueryOptions = {},
): Lookup[] {
  const all = inOrder(present.map(({ contact }) => contact));
  const good = honest === present ? all : inOrder(honest.map(({ contact }) => contact));
  const over: Lookup[] = [];
  for (let i = 0; i < count; i++) {
    const key = keyOf(`${name} ${i}`);
    const node = network.random.pick(honest);
    network.ask(
      node,
      (dht, nowMs) => dht.lookup(key, nowMs, options),
      (result) => over.push(judged(result, node.contact, all, good)),
    );
  }
  while (over.length < count) network.runFor(1_000);
  return over;
}

export function judged(
  { key, closest, cost }: QueryResult,
  self: Contact,
  present: readonly Contact[],
  honest: readonly Contact[],
): Lookup {
  const { requests, failures, hops, elapsedMs } = cost;
  const names = new Set(closest.map(({ peerId }) => peerId));
  const others = (sorted: readonly Contact[], count: number): Contact[] =>
    closestInOrder(sorted, key, count + 1)
      .filter((contact) => contact !== self)
      .slice(0, count);
  const found = others(honest, 1).every(({ peerId }) => names.has(peerId));
  const exact = others(present, K).every(({ peerId }) => names.has(peerId));
  return { exact, found, requests, failures, hops, elapsedMs };
}

export function share(flags: readonly boolean[]): number {
  return mean(flags.map((flag) => (flag ? 1 : 0)));
}
