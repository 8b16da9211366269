/** A simulated cluster on hosts that can become sick, with a steady writer. */
import { onTestFinished } from 'vitest';

import { createClient, type Client } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import { Random } from '../../../src/testing/random.ts';
import { SimCluster, type SimClusterOptions } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import { SickHosts, type SicknessKind } from '../../sim/sick-hosts.ts';

export interface HostOptions extends Omit<SimClusterOptions, 'network'> {
  /** One-way delay between two names. Default 1 ms. */
  readonly delayMs?: (from: string, to: string) => number;
  readonly keepLead?: boolean;
}

/** `onEnd` gets the function that closes the cluster. Only a test can use the default. */
export async function hostCluster(
  { delayMs = () => 1, writeMs = () => 2, keepLead, ...options }: HostOptions = {},
  onEnd: (close: () => void) => void = onTestFinished,
) {
  const hosts = new SickHosts(new Random(options.seed ?? 1));
  // As with TCP, frames wait behind a late one. The simulated network would let the next frame take
  // the late one along, so the phases of the members' timers would make some links faster.
  const arrivals = new Map<string, number>();
  const inOrder = (from: string, to: string): number => {
    const ownMs = delayMs(nameOf(from), nameOf(to)) + hosts.delayMs(from, to);
    const ms = Math.max(ownMs, (arrivals.get(`${from} ${to}`) ?? 0) - cluster.now);
    arrivals.set(`${from} ${to}`, cluster.now + ms);
    return ms;
  };
  const cluster = new SimCluster({
    ...options,
    network: { delayMs: inOrder },
    writeMs: (name) => writeMs(name) + hosts.writeMs(name),
  });
  onEnd(() => cluster.close());
  const warnings: string[] = [];
  const ignore = (): void => undefined;
  const logger = {
    debug: ignore,
    info: ignore,
    error: ignore,
    warn: (fields: object, line: string) => void ('cause' in fields && warnings.push(line)),
  };
  for (const node of cluster.nodes) node.options = { ...node.options, logger, keepLead };
  await cluster.start();
  // The members measure their distances.
  await cluster.advance('2s');
  return {
    cluster,
    warnings,
    infect: (node: SimNode, kind: SicknessKind, scale?: number) => hosts.infect(cluster.time, node, kind, scale),
    term: () => Math.max(...cluster.nodes.filter(({ alive }) => alive).map(({ node }) => node.head().term)),
    /** Writes at a node each `everyMs`. Returns the times of the writes; Infinity for a failure. */
    async write(at: () => SimNode, forMs: number, everyMs = 100): Promise<number[]> {
      const times: number[] = [];
      for (const end = cluster.now + forMs; cluster.now < end; await cluster.advance(everyMs)) {
        const startMs = cluster.now;
        const position = times.push(Infinity) - 1;
        const done = (): void => void (times[position] = cluster.now - startMs);
        at()
          .call((node) => node.put('key', 'value'))
          .then(done, ignore);
      }
      return times;
    },
  };
}

/** Returns a client of these nodes, which begins with the node at `first`. */
export function clientAt({ time, random }: SimCluster, nodes: readonly SimNode[], first = 0): Client {
  const own = random.fork();
  const draws = [(first + 0.5) / nodes.length];
  const environment = {
    now: () => time.now,
    random: () => draws.pop() ?? own.float(),
    after: (delayMs: number, task: () => void) => time.schedule(delayMs, task),
  };
  return createClient(
    nodes.map((node) => new SimTransport(node)),
    text,
    { environment },
  );
}

function nameOf(address: string): string {
  return address.split(':')[0]!;
}
