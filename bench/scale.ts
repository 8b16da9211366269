/** Measures many keys and many clients. Both systems get the same calls of etcd's API. */
import { randomBytes, randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { NODES, type Cluster } from './cluster.ts';
import { EtcdConnection } from './etcd-connection.ts';
import { until } from './process-sandbox.ts';
import { highest, median, type Figures } from './result.ts';

export const SCALE_VALUE_BYTES = 300;
const TXN_PUTS = 100;
const WRITERS = 8;
/**
 * etcd cuts its log every 100,000 entries. With a hundred puts in each entry, it would never do so,
 * and a restart would read all values from the log. With this count it cuts every 50,000 keys.
 */
export const ETCD_SHORT_LOG = ['--snapshot-count', '500'];
/** Time between a load or a restart and the measurement of memory. */
const REST_MS = 5000;
const CATCH_UP_TIMEOUT_MS = 600_000;
const CATCH_UP_LOOK_MS = 250;
const TTL_SECONDS = 15;
const RENEWAL_INTERVAL_MS = 5000;
/** Number of clients that connect at the same time. */
const CONNECTING = 50;
/** Time for the lone renewals at one member. They must end before the other leases expire. */
const LONE_MS = 3000;
const LONE_PAUSE_MS = 50;

export interface RenewalOptions {
  readonly clients: number;
  readonly warmupSeconds: number;
  readonly seconds: number;
}

/**
 * Writes `keys` keys to a cluster of one, kills the member with SIGKILL, and starts it again. Then
 * adds a second member.
 */
export async function measureKeys(cluster: Cluster, keys: number): Promise<Figures> {
  const address = cluster.clientAddresses()[0]!;
  const writer = new EtcdConnection(address);
  await inParallel(keys / TXN_PUTS, WRITERS, async () => {
    const success = Array.from({ length: TXN_PUTS }, () => ({
      requestPut: { key: Buffer.from(`orders/${randomUUID()}`), value: randomBytes(SCALE_VALUE_BYTES) },
    }));
    await writer.call('Txn', { success });
  });
  writer.close();
  await sleep(REST_MS);
  const loadedRssMiB = highest(cluster.residentMiB('VmRSS'));

  await cluster.killAll();
  const began = performance.now();
  cluster.startNode(0);
  await cluster.healthy();
  const restartSeconds = (performance.now() - began) / 1000;
  await sleep(REST_MS);
  const restartedRssMiB = highest(cluster.residentMiB('VmRSS'));
  const restartedPrivateMiB = highest(cluster.residentMiB('RssAnon'));

  const reader = new EtcdConnection(address);
  const { count } = await reader.call('Range', {
    key: Buffer.from('orders/'),
    rangeEnd: Buffer.from('orders0'),
    countOnly: true,
  });
  reader.close();
  if (count !== keys) throw new Error(`${cluster.kind} has ${count} of ${keys} keys after the restart`);
  return { loadedRssMiB, restartSeconds, restartedRssMiB, restartedPrivateMiB, ...(await measureNewMember(cluster)) };
}

/** Adds a learner. The CPU time is of both members, and includes a rest after the catch-up. */
async function measureNewMember(cluster: Cluster): Promise<Figures> {
  const key = Buffer.from('last');
  const writer = new EtcdConnection(cluster.clientAddresses()[0]!);
  await writer.call('Txn', { success: [{ requestPut: { key, value: key } }] });
  writer.close();
  const [cpuBefore, began] = [cluster.cpuSeconds(), performance.now()];
  const address = await cluster.startLearner();
  const hasKey = async (): Promise<true | null> => {
    const reader = new EtcdConnection(address);
    // A member refuses calls while it starts.
    const response = await reader.call('Range', { key, serializable: true }).catch(() => null);
    reader.close();
    return response?.count === 1 ? true : null;
  };
  await until(`the new member of ${cluster.kind}`, CATCH_UP_TIMEOUT_MS, hasKey, CATCH_UP_LOOK_MS);
  const joinSeconds = (performance.now() - began) / 1000;
  await sleep(REST_MS);
  const cpuAfter = cluster.cpuSeconds();
  const joinCpuSeconds = cpuBefore === null || cpuAfter === null ? null : cpuAfter - cpuBefore;
  return { joinSeconds, joinCpuSeconds, joinPeakMiB: cluster.residentMiB('VmHWM').at(-1) ?? null };
}

/** Runs clients that renew their leases, and then one client alone. Throws if a lease expires. */
export async function measureRenewals(
  cluster: Cluster,
  { clients, warmupSeconds, seconds }: RenewalOptions,
): Promise<Figures> {
  const addresses = cluster.clientAddresses();
  const connections: EtcdConnection[] = [];
  /** Connects to a member, and returns the function that renews a new lease. */
  const join = async (node: number): Promise<() => Promise<void>> => {
    const connection = new EtcdConnection(addresses[node % NODES]!);
    connections.push(connection);
    const { ID } = await connection.call('LeaseGrant', { TTL: TTL_SECONDS });
    const keepAlive = connection.open('LeaseKeepAlive');
    return async () => {
      if ((await keepAlive({ ID })).TTL <= 0) throw new Error(`a lease has expired on ${cluster.kind}`);
    };
  };

  const loops: Promise<void>[] = [];
  let isRenewing = true;
  let renewals = 0;
  const keepRenewing = async (renew: () => Promise<void>): Promise<void> => {
    for (let due = performance.now() + Math.random() * RENEWAL_INTERVAL_MS; ; due += RENEWAL_INTERVAL_MS) {
      await sleep(Math.max(0, due - performance.now()));
      if (!isRenewing) return;
      await renew();
      renewals++;
    }
  };
  await inParallel(clients, CONNECTING, async (client) => void loops.push(keepRenewing(await join(client))));
  await sleep(warmupSeconds * 1000);
  const entriesBefore = await cluster.entries();
  const [cpuBefore, renewalsBefore] = [cluster.cpuSeconds(), renewals];
  await sleep(seconds * 1000);
  const [cpuAfter, renewed] = [cluster.cpuSeconds(), renewals - renewalsBefore];
  const entriesAfter = await cluster.entries();
  const clientsRssMiB = highest(cluster.residentMiB('VmRSS'));
  isRenewing = false;

  const leader = await cluster.leader();
  if (leader === null) throw new Error('the cluster has no leader');
  const loneLeaderMs = await loneLatency(await join(leader));
  const loneFollowerMs = await loneLatency(await join(leader + 1));
  await Promise.all(loops);
  for (const connection of connections) connection.close();
  const renewalCpuUs =
    cpuBefore === null || cpuAfter === null || renewed === 0 ? null : ((cpuAfter - cpuBefore) / renewed) * 1e6;
  const renewalEntries =
    entriesBefore === null || entriesAfter === null || renewed === 0 ? null : (entriesAfter - entriesBefore) / renewed;
  return { renewalCpuUs, renewalEntries, clientsRssMiB, loneLeaderMs, loneFollowerMs };
}

/** Returns the median milliseconds of renewals with pauses between them. */
async function loneLatency(renew: () => Promise<void>): Promise<number> {
  const latencies: number[] = [];
  for (const end = performance.now() + LONE_MS; performance.now() < end;) {
    await sleep(LONE_PAUSE_MS);
    const began = performance.now();
    await renew();
    latencies.push(performance.now() - began);
  }
  return median(latencies);
}

/** Runs the tasks 0 … count-1, at most `width` at the same time. */
async function inParallel(count: number, width: number, task: (index: number) => Promise<void>): Promise<void> {
  let next = 0;
  await Promise.all(
    Array.from({ length: width }, async () => {
      while (next < count) await task(next++);
    }),
  );
}
