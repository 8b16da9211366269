/**
 * Generates outages of a second to an hour under candidates of an election, and under endless waits
 * for a lock, a set of locks and a semaphore. After each outage, each name has as many holders as
 * permits, and no call has failed.
 */
import type { Client } from '../../../src/client/index.ts';
import { simCluster } from '../../../src/testing/index.ts';
import { Random } from '../../../src/testing/random.ts';
import { linkedClient } from './lock-link.ts';

const PERMITS = { election: 1, repeated: 1, lock: 1, set: 1, semaphore: 2 } as const;
const MAX_OUTAGE_MS = 3_600_000;
/** A request that a cut link has lost ends after a turn of a minute, and old leases must expire. */
const RECOVERY_MS = 120_000;

type Kind = keyof typeof PERMITS;
type Work = (held: { readonly signal: AbortSignal }) => Promise<void>;

/** Plays one seed, and resolves with its faults. */
export async function playOutages(seed: number, log?: (line: string) => void): Promise<readonly string[]> {
  const random = new Random(seed).fork();
  const cluster = await simCluster({ seed, nodes: random.pick([1, 1, 3]) });
  const kinds = Object.keys(PERMITS) as Kind[];
  const kind = kinds[seed % kinds.length]!;
  const faults: string[] = [];
  const holders = new Set<AbortSignal>();
  const holding = (): number => [...holders].filter(({ aborted }) => !aborted).length;
  const work: Work = async ({ signal }) => {
    if (signal.aborted) throw new Error('the wait has ended with a lost grant');
    holders.add(signal);
    if (holding() > PERMITS[kind]) faults.push(`${holding()} hold the ${kind} at once`);
    await new Promise((resolve) => signal.addEventListener('abort', resolve));
  };
  try {
    const linked = Array.from({ length: 3 }, () => linkedClient(cluster, {}, random.pick([1, 30])));
    for (const { client } of linked) {
      holdForever(client, kind, random.pick([2000, 5000, 15_000]), work).catch((error: unknown) =>
        faults.push(`a waiter of the ${kind} has ended: ${String(error)}`),
      );
    }
    await cluster.advance('2s');
    for (let left = 2; left > 0 && faults.length === 0; left--) {
      const ms = Math.round(1000 * (MAX_OUTAGE_MS / 1000) ** random.float());
      // Running nodes cost time to simulate.
      const isCut = ms < 120_000 && random.chance(0.4);
      log?.(`${kind}: ${isCut ? 'all links are cut' : 'all nodes are down'} for ${ms} ms`);
      for (const { link } of linked) link.isCut = isCut;
      if (!isCut) for (const node of cluster.nodes) node.crash();
      await cluster.advance(ms);
      for (const { link } of linked) link.isCut = false;
      if (!isCut) await cluster.start();
      const limit = cluster.now + RECOVERY_MS;
      do await cluster.advance('20s');
      while (holding() !== PERMITS[kind] && cluster.now < limit);
      if (holding() !== PERMITS[kind]) faults.push(`${holding()} hold the ${kind} after an outage of ${ms} ms`);
    }
    return [...faults];
  } finally {
    cluster.close();
  }
}

async function holdForever(client: Client, kind: Kind, ttl: number, work: Work): Promise<never> {
  const options = { ttl, wait: Infinity };
  while (kind !== 'repeated') {
    if (kind === 'election') await client.withElection(kind, { ttl }, work);
    else if (kind === 'lock') await client.withLock(kind, options, work);
    // A waiter may hold its first name while it waits for the common one.
    else if (kind === 'set') await client.withLock([`own/${ttl}`, kind], options, work);
    else {
      const permit = await client.semaphore(kind, PERMITS[kind], options);
      await work(permit);
      await permit.release();
    }
  }
  await client.withElection(kind, { ttl, repeat: true }, work);
  throw new Error('withElection has resolved without its signal');
}
