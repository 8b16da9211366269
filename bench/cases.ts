/** Cases of the benchmark. A case yields rounds, with the figures of Kvorum and of etcd. */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { measureAccess } from './access.ts';
import { measureAgents } from './agents.ts';
import { measureCells, type RunService } from './cells.ts';
import { measureConsole } from './console.ts';
import { NODES, type Cluster, type Messages, type Via } from './cluster.ts';
import type { BenchHandler } from './event-load.ts';
import type { Writes } from './machine.ts';
import { EtcdCluster } from './etcd-cluster.ts';
import type { EtcdTools } from './etcd-tools.ts';
import { KvorumCluster, LOAD_KEYS } from './kvorum-cluster.ts';
import { measureLinks } from './links.ts';
import { highest, type FigureName, type Figures, type LoadResult, type Round } from './result.ts';
import { withPostgres, type MeasurePeer } from './peers.ts';
import { measureRecords } from './once-records.ts';
import { measureRest } from './rest.ts';
import { ETCD_SHORT_LOG, measureKeys, measureRenewals } from './scale.ts';
import { SHAPE_FIGURES } from './shape-report.ts';
import type { ShapePlan } from './shape-table.ts';
import { measureShapes } from './shapes.ts';
import { measureShards } from './shards.ts';
import { measureSnapshot } from './snapshot.ts';
import { measureStages } from './stages.ts';
import type { ProcessSandbox } from './process-sandbox.ts';

export type CaseName =
  | 'shapes'
  | 'put'
  | 'get'
  | 'lock'
  | 'watch'
  | 'load'
  | 'failover'
  | 'restart'
  | 'rest'
  | 'scale'
  | 'agents'
  | 'shards'
  | 'console'
  | 'events'
  | 'flows'
  | 'links'
  | 'snapshot'
  | 'records'
  | 'stages'
  | 'access';

export interface CaseOptions {
  readonly via: Via;
  /** Folder of the load programs for etcd's API; null if the run needs none. */
  readonly loadPrograms: string | null;
  readonly clients: number;
  /** `lock`: number of workers, and whether they all use the same lock. */
  readonly workers: number;
  readonly same: boolean;
  readonly watchers: number;
  readonly seconds: number;
  readonly warmupSeconds: number;
  readonly rounds: number;
  readonly agents: number;
  readonly instances: number;
  readonly shards: number;
  readonly keys: number;
  /** `snapshot`: size of the values. */
  readonly sizeMiB: number;
  readonly stale: boolean;
  readonly rate: number | null;
  /** URL of PostgreSQL, or `new`. Null: `events` uses a SQLite file, and `flows` no database. */
  readonly database: string | null;
  /** `flows`: checkout whose kit is compared with this one. */
  readonly otherKit: string | null;
  readonly handler: BenchHandler;
  /** `events` and `flows`: number of cells, which are compared with one cluster. */
  readonly cells: number | null;
  /** `shapes`: the work. Null in other cases. */
  readonly plan: ShapePlan | null;
}

export interface Bench {
  readonly sandbox: ProcessSandbox;
  /** Null: etcd is not measured. */
  readonly etcd: EtcdTools | null;
  /** Measures DBOS or BullMQ. Null: they are not measured. */
  readonly measurePeer: MeasurePeer | null;
  readonly options: CaseOptions;
  /** Prints a line about the progress. */
  readonly say: (text: string) => void;
}

export interface Case {
  readonly figures: readonly FigureName[];
  readonly run: (bench: Bench) => AsyncGenerator<Round>;
}

const AGENT_LOAD = join(import.meta.dirname, 'agent-load.ts');
const WATCH_WRITERS = 8;
/** Writes per second beside an open console. */
const CONSOLE_WRITES = 500;
/** Time between the end of a restart and the next kill. */
const SETTLE_MS = 1000;
/** Time between a load and the measurement of memory. */
const REST_AFTER_LOAD_MS = 5000;

const throughput: readonly FigureName[] = [
  { key: 'perSecond', title: 'ops/s', digits: 0, better: 'more' },
  { key: 'p50Ms', title: 'p50 ms', digits: 2, better: 'less' },
  { key: 'p99Ms', title: 'p99 ms', digits: 2, better: 'less' },
  { key: 'p999Ms', title: 'p99.9 ms', digits: 2, better: 'less' },
  { key: 'cpuMicrosecondsPerOp', title: 'CPU µs/op', digits: 1, better: 'less' },
  { key: 'writeCalls', title: 'write calls/op', digits: 2, better: 'less' },
  { key: 'writtenBytes', title: 'bytes written/op', digits: 0, better: 'less' },
  { key: 'frames', title: 'frames/op', digits: 3, better: 'less' },
  { key: 'syncs', title: 'fsyncs/op', digits: 3, better: 'less' },
  { key: 'peakRssMiB', title: 'peak RSS MiB', digits: 0, better: 'less' },
  { key: 'errors', title: 'errors', digits: 0, better: 'less' },
];

export const CASES: Readonly<Record<CaseName, Case>> = {
  shapes: { figures: SHAPE_FIGURES, run: shapes },
  put: {
    figures: throughput,
    run: (bench) => paired(bench, async (cluster) => await closedLoop(cluster, bench, 'put')),
  },
  get: {
    figures: throughput,
    run: (bench) => paired(bench, async (cluster) => await closedLoop(cluster, bench, 'get')),
  },
  lock: {
    figures: throughput.filter(({ key }) => key !== 'p999Ms'),
    run: (bench) => paired(bench, async (cluster) => await locks(cluster, bench)),
  },
  watch: {
    figures: [
      { key: 'perSecond', title: 'events/s', digits: 0, better: 'more' },
      { key: 'puts', title: 'puts/s', digits: 0, better: 'more' },
      { key: 'p50Ms', title: 'p50 ms', digits: 1, better: 'less' },
      { key: 'p99Ms', title: 'p99 ms', digits: 1, better: 'less' },
      { key: 'cpuMicrosecondsPerOp', title: 'CPU µs/event', digits: 2, better: 'less' },
      { key: 'peakRssMiB', title: 'peak RSS MiB', digits: 0, better: 'less' },
    ],
    run: (bench) => paired({ ...bench, etcd: null }, async (cluster) => await watches(cluster, bench)),
  },
  load: {
    figures: [
      { key: 'loadSeconds', title: 'load s', digits: 1, better: 'less' },
      { key: 'rssMiB', title: 'RSS MiB', digits: 0, better: 'less' },
      { key: 'peakRssMiB', title: 'peak RSS MiB', digits: 0, better: 'less' },
      { key: 'diskMiB', title: 'disk MiB', digits: 0, better: 'less' },
      { key: 'restartFirstMs', title: 'restart, first node ms', digits: 0, better: 'less' },
      { key: 'restartAllMs', title: 'restart, all nodes ms', digits: 0, better: 'less' },
      { key: 'restartedRssMiB', title: 'RSS MiB then', digits: 0, better: 'less' },
    ],
    run: (bench) => paired(bench, async (cluster) => await loadAndRestart(cluster, bench)),
  },
  failover: {
    figures: [{ key: 'ms', title: 'leader killed → write acknowledged, ms', digits: 0, better: 'less' }],
    run: failover,
  },
  restart: {
    figures: [
      { key: 'restartFirstMs', title: 'first node healthy, ms', digits: 0, better: 'less' },
      { key: 'restartAllMs', title: 'all nodes healthy, ms', digits: 0, better: 'less' },
    ],
    run: restarts,
  },
  rest: {
    figures: [
      { key: 'cpuPercent', title: 'CPU % a member', digits: 2, better: 'less' },
      { key: 'leaderCpuPercent', title: 'the leader', digits: 2, better: 'less' },
      { key: 'followerCpuPercent', title: 'a follower', digits: 2, better: 'less' },
      { key: 'rssMiB', title: 'RSS MiB', digits: 0, better: 'less' },
      { key: 'privateMiB', title: 'without mapped files', digits: 0, better: 'less' },
    ],
    run: (bench) => paired(bench, async (cluster) => await measureRest(cluster, bench.options)),
  },
  scale: {
    figures: [
      { key: 'loadedRssMiB', title: 'keys: RSS MiB', digits: 0, better: 'less' },
      { key: 'restartSeconds', title: 'restart s', digits: 2, better: 'less' },
      { key: 'restartedRssMiB', title: 'RSS MiB then', digits: 0, better: 'less' },
      { key: 'restartedPrivateMiB', title: 'without mapped files', digits: 0, better: 'less' },
      { key: 'joinSeconds', title: 'new member s', digits: 1, better: 'less' },
      { key: 'joinCpuSeconds', title: 'CPU s of both', digits: 1, better: 'less' },
      { key: 'joinPeakMiB', title: 'its peak MiB', digits: 0, better: 'less' },
      { key: 'clientsRssMiB', title: 'clients: RSS MiB', digits: 0, better: 'less' },
      { key: 'renewalCpuUs', title: 'CPU µs/renewal', digits: 0, better: 'less' },
      { key: 'renewalEntries', title: 'entries/renewal', digits: 3, better: 'less' },
      { key: 'loneLeaderMs', title: 'lone renewal ms, leader', digits: 2, better: 'less' },
      { key: 'loneFollowerMs', title: 'follower', digits: 2, better: 'less' },
    ],
    run: scale,
  },
  agents: {
    figures: [
      { key: 'joinedMs', title: 'all joined ms', digits: 0, better: 'less' },
      { key: 'knowAllMs', title: 'all know all ms', digits: 0, better: 'less' },
      { key: 'agentCpuPercent', title: 'CPU % an agent', digits: 2, better: 'less' },
      { key: 'agentMiB', title: 'MiB an agent', digits: 1, better: 'less' },
      { key: 'processMiB', title: 'MiB a process', digits: 0, better: 'less' },
      { key: 'memberCpuPercent', title: 'CPU % a member', digits: 2, better: 'less' },
      { key: 'memberAloneCpuPercent', title: 'without agents', digits: 2, better: 'less' },
      { key: 'deathFirstMs', title: 'death known to one ms', digits: 0, better: 'less' },
      { key: 'deathAllMs', title: 'to all ms', digits: 0, better: 'less' },
    ],
    run: (bench) => paired({ ...bench, etcd: null }, async (cluster) => await agents(cluster, bench)),
  },
  shards: {
    figures: [
      { key: 'crashMs', title: 'crash: last renewal → last onAcquire ms', digits: 0, better: 'less' },
      { key: 'supervisedMs', title: 'supervised crash ms', digits: 0, better: 'less' },
      { key: 'stopMs', title: 'stop ms', digits: 0, better: 'less' },
      { key: 'memberCpuPercent', title: 'CPU % a member', digits: 2, better: 'less' },
      { key: 'memberAloneCpuPercent', title: 'without instances', digits: 2, better: 'less' },
    ],
    run: (bench) => paired({ ...bench, etcd: null }, async (cluster) => await shards(cluster, bench)),
  },
  console: {
    figures: [
      { key: 'restAlone', title: 'at rest: CPU % a node', digits: 2, better: 'less' },
      { key: 'restHome', title: 'a tab adds, its node', digits: 2, better: 'less' },
      { key: 'restOthers', title: 'the others', digits: 2, better: 'less' },
      { key: 'writesAlone', title: 'under writes: CPU % a node', digits: 2, better: 'less' },
      { key: 'writesHome', title: 'a tab adds, its node', digits: 2, better: 'less' },
      { key: 'writesOthers', title: 'the others', digits: 2, better: 'less' },
    ],
    run: consoles,
  },
  events: {
    figures: [
      { key: 'perSecond', title: 'events processed/s', digits: 0, better: 'more' },
      { key: 'p50Ms', title: 'at 200/s, p50 ms', digits: 2, better: 'less' },
      { key: 'p99Ms', title: 'p99 ms', digits: 2, better: 'less' },
      { key: 'serviceCpuUs', title: 'CPU µs/event, service', digits: 1, better: 'less' },
      { key: 'cpuMicrosecondsPerOp', title: 'servers', digits: 1, better: 'less' },
    ],
    run: (bench) => serviceRounds(bench, events(bench)),
  },
  flows: {
    figures: [
      { key: 'perSecond', title: 'steps/s', digits: 0, better: 'more' },
      { key: 'p50Ms', title: 'a step alone, p50 ms', digits: 2, better: 'less' },
      { key: 'p99Ms', title: 'p99 ms', digits: 2, better: 'less' },
      { key: 'serviceCpuUs', title: 'CPU µs/step, service', digits: 1, better: 'less' },
      { key: 'cpuMicrosecondsPerOp', title: 'servers', digits: 1, better: 'less' },
    ],
    run: (bench) =>
      bench.options.otherKit === null ? serviceRounds(bench, flows(bench, null)) : besideOtherKit(bench),
  },
  links: {
    figures: [
      { key: 'linkMs', title: 'CPU ms a link, both sides', digits: 1, better: 'less' },
      { key: 'streamsMs', title: 'its first frames on two channels', digits: 1, better: 'less' },
      { key: 'linkMiB', title: 'MiB, both sides', digits: 2, better: 'less' },
    ],
    run: links,
  },
  access: {
    figures: [
      { key: 'getUs', title: 'CPU µs/get', digits: 1, better: 'less' },
      { key: 'putUs', title: 'CPU µs/put', digits: 1, better: 'less' },
      { key: 'getMs', title: 'ms/get', digits: 3, better: 'less' },
      { key: 'putMs', title: 'ms/put', digits: 3, better: 'less' },
    ],
    run: access,
  },
  snapshot: {
    figures: [
      { key: 'fileMiB', title: 'file MiB', digits: 0, better: 'less' },
      { key: 'nodeMiB', title: 'memory: node MiB', digits: 0, better: 'less' },
      { key: 'saveMiB', title: 'save MiB', digits: 0, better: 'less' },
      { key: 'verifyMiB', title: 'verify MiB', digits: 0, better: 'less' },
      { key: 'restoreMiB', title: 'restore MiB', digits: 0, better: 'less' },
      { key: 'saveSeconds', title: 'save s', digits: 1, better: 'less' },
      { key: 'verifySeconds', title: 'verify s', digits: 1, better: 'less' },
      { key: 'restoreSeconds', title: 'restore s', digits: 1, better: 'less' },
    ],
    run: snapshots,
  },
  records: {
    figures: [
      { key: 'quotaMiB', title: 'quota MiB', digits: 0, better: 'less' },
      { key: 'memoryMiB', title: 'added memory MiB', digits: 0, better: 'less' },
      { key: 'lifeRatio', title: 'all removed after ÷ TTL', digits: 2, better: 'less' },
      { key: 'leftMiB', title: 'live MiB afterwards', digits: 1, better: 'less' },
    ],
    run: records,
  },
  stages: {
    figures: [
      { key: 'propose', title: 'propose µs', digits: 2, better: 'less' },
      { key: 'encode', title: 'encode µs', digits: 2, better: 'less' },
      { key: 'decode', title: 'decode µs', digits: 2, better: 'less' },
      { key: 'append', title: 'append µs', digits: 2, better: 'less' },
      { key: 'apply', title: 'apply µs', digits: 2, better: 'less' },
      { key: 'flush', title: 'flush µs', digits: 2, better: 'less' },
      { key: 'cpuUs', title: 'CPU of two nodes µs', digits: 1, better: 'less' },
      { key: 'gcUs', title: 'GC µs', digits: 1, better: 'less' },
    ],
    run: stages,
  },
};

/** Measures Kvorum and etcd in turn, each time with a new cluster. Only one runs at a time. */
async function* paired(bench: Bench, measure: (cluster: Cluster) => Promise<Figures>): AsyncGenerator<Round> {
  for (let round = 1; round <= bench.options.rounds; round++) {
    const kvorum = await fresh(bench, 'kvorum', round, measure);
    const etcd = bench.etcd === null ? null : await fresh(bench, 'etcd', round, measure);
    yield { kvorum, other: etcd };
  }
}

function serviceRounds(bench: Bench, runService: RunService): AsyncGenerator<Round> {
  return bench.options.cells === null ? besidePeer(bench, runService) : besideOneCluster(bench, runService);
}

/** Measures a service on cells and on one cluster in turn, each with new servers. */
async function* besideOneCluster({ sandbox, options, say }: Bench, runService: RunService): AsyncGenerator<Round> {
  const { rounds, cells, via } = options;
  for (let round = 1; round <= rounds; round++) {
    say(`round ${round} of ${rounds}: ${cells} cells`);
    const kvorum = await measureCells(sandbox, { name: `cells-${round}`, via, count: cells }, runService);
    say(`round ${round} of ${rounds}: one cluster`);
    yield { kvorum, other: await measureCells(sandbox, { name: `one-${round}`, via, count: null }, runService) };
  }
}

/** Measures Kvorum and a peer of the kit in turn, each with new servers. */
async function* besidePeer(bench: Bench, runService: RunService): AsyncGenerator<Round> {
  const { measurePeer, options, say } = bench;
  for (let round = 1; round <= options.rounds; round++) {
    const kvorum = await fresh(bench, 'kvorum', round, (cluster) => measuredService(cluster, runService));
    if (measurePeer !== null) say(`round ${round} of ${options.rounds}: the other system`);
    yield { kvorum, other: measurePeer === null ? null : await measurePeer(options) };
  }
}

/** Measures the flows of two kits in turn, each with new servers of this checkout. */
async function* besideOtherKit(bench: Bench): AsyncGenerator<Round> {
  for (let round = 1; round <= bench.options.rounds; round++) {
    const measure = (checkout: string | null): Promise<Figures> =>
      fresh(bench, 'kvorum', round, (cluster) => measuredService(cluster, flows(bench, checkout)));
    yield { kvorum: await measure(null), other: await measure(bench.options.otherKit) };
  }
}

async function fresh(
  bench: Bench,
  kind: 'kvorum' | 'etcd',
  round: number,
  measure: (cluster: Cluster) => Promise<Figures>,
): Promise<Figures> {
  bench.say(`round ${round} of ${bench.options.rounds}: ${kind}`);
  const cluster = await create(bench, kind, `${kind}-${round}`);
  await cluster.start();
  const figures = await measure(cluster);
  await cluster.remove();
  return figures;
}

async function create({ sandbox, etcd, options }: Bench, kind: 'kvorum' | 'etcd', name: string): Promise<Cluster> {
  if (kind === 'kvorum') return await KvorumCluster.create(sandbox, name, options.via, options.loadPrograms);
  if (etcd === null) throw new Error('etcd without its programs');
  return await EtcdCluster.create(sandbox, name, etcd);
}

async function closedLoop(cluster: Cluster, { options }: Bench, op: 'put' | 'get'): Promise<Figures> {
  // Reads of missing keys would be cheaper, so all keys exist.
  if (op === 'get') await cluster.fill('load', LOAD_KEYS);
  const { clients, seconds, warmupSeconds, stale, rate } = options;
  return await measured(cluster, async (measuring) => {
    return await cluster.load({ op, clients, seconds, warmupSeconds, stale, rate, measuring });
  });
}

async function locks(cluster: Cluster, { options }: Bench): Promise<Figures> {
  const { workers, same, seconds, warmupSeconds } = options;
  const mode = same ? 'same' : 'own';
  return await measured(cluster, async (measuring) => {
    return await cluster.lock({ mode, workers, seconds, warmupSeconds, measuring });
  });
}

async function watches(cluster: Cluster, { options }: Bench): Promise<Figures> {
  if (!(cluster instanceof KvorumCluster)) throw new Error('there is no load of watches for etcd');
  const { watchers, seconds, warmupSeconds } = options;
  let puts = 0;
  const figures = await measured(cluster, async (measuring) => {
    const result = await cluster.watch({ watchers, writers: WATCH_WRITERS, seconds, warmupSeconds, measuring });
    ({ puts } = result);
    return result;
  });
  return { ...figures, puts };
}

async function agents(cluster: Cluster, { sandbox, options, say }: Bench): Promise<Figures> {
  if (!(cluster instanceof KvorumCluster)) throw new Error('etcd has no agents');
  return await measureAgents(sandbox, cluster, {
    agents: options.agents,
    seconds: options.seconds,
    program: AGENT_LOAD,
    say,
  });
}

async function shards(cluster: Cluster, { sandbox, options, say }: Bench): Promise<Figures> {
  if (!(cluster instanceof KvorumCluster)) throw new Error('etcd has no shards');
  const { instances, shards: count, seconds } = options;
  return await measureShards(sandbox, cluster, { instances, shards: count, seconds, say });
}

function events({ sandbox, options }: Bench): RunService {
  const { clients, seconds, warmupSeconds } = options;
  return ({ cluster, ...load }) =>
    withDatabase(sandbox, options.database, (url) => {
      const database = url ?? join(sandbox.folder, `events-${Date.now()}.db`);
      return cluster.events({ clients, seconds, warmupSeconds, database, handler: options.handler, ...load });
    });
}

function withDatabase<T>(
  sandbox: ProcessSandbox,
  given: string | null,
  work: (url: string | null) => Promise<T>,
): Promise<T> {
  return given === 'new' ? withPostgres(sandbox, work) : work(given);
}

/** Runs steps of flows. `clients` is the number of runs at the same time. */
function flows({ sandbox, options }: Bench, checkout: string | null): RunService {
  const { clients, seconds, warmupSeconds } = options;
  return ({ cluster, ...load }) =>
    withDatabase(sandbox, options.database, (database) =>
      cluster.flows({ clients, seconds, warmupSeconds, database, checkout, ...load }),
    );
}

async function measuredService(cluster: Cluster, runService: RunService): Promise<Figures> {
  if (!(cluster instanceof KvorumCluster)) throw new Error('etcd has no flows and events');
  let serviceCpuUs = 0;
  const figures = await measured(cluster, async (measuring) => {
    const result = await runService({ cluster, cells: null, measuring });
    ({ serviceCpuUs } = result);
    return result;
  });
  return { ...figures, serviceCpuUs };
}

async function* records({ sandbox, options, say }: Bench): AsyncGenerator<Round> {
  for (let round = 1; round <= options.rounds; round++) {
    yield { kvorum: await measureRecords(sandbox, `records-${round}`, { count: options.keys, say }), other: null };
  }
}

async function* snapshots({ sandbox, options, say }: Bench): AsyncGenerator<Round> {
  const { rounds, sizeMiB } = options;
  for (let round = 1; round <= rounds; round++) {
    yield { kvorum: await measureSnapshot(sandbox, `snapshot-${round}`, { sizeMiB, say }), other: null };
  }
}

/** Runs a load, and measures its cost for the servers. */
async function measured(cluster: Cluster, load: (measuring: () => void) => Promise<LoadResult>): Promise<Figures> {
  let cpuBefore: number | null = null;
  let writesBefore: Writes | null = null;
  let messagesBefore: Promise<Messages | null> = Promise.resolve(null);
  const { ops, perSecond, p50Ms, p99Ms, p999Ms, errors } = await load(() => {
    cpuBefore = cluster.cpuSeconds();
    writesBefore = cluster.writes();
    messagesBefore = cluster.messages();
  });
  const cpuAfter = cluster.cpuSeconds();
  const writes = cluster.writes();
  const perOp = (before: number | undefined, after: number | undefined): number | null =>
    before === undefined || after === undefined ? null : (after - before) / ops;
  const [earlier, messages] = await Promise.all([messagesBefore, cluster.messages()]);
  return {
    perSecond,
    p50Ms,
    p99Ms,
    p999Ms,
    cpuMicrosecondsPerOp: cpuBefore === null || cpuAfter === null ? null : ((cpuAfter - cpuBefore) / ops) * 1e6,
    writeCalls: perOp((writesBefore as Writes | null)?.calls, writes?.calls),
    writtenBytes: perOp((writesBefore as Writes | null)?.bytes, writes?.bytes),
    frames: perOp(earlier?.frames, messages?.frames),
    syncs: perOp(earlier?.syncs, messages?.syncs),
    peakRssMiB: highest(cluster.residentMiB('VmHWM')),
    errors: Object.values(errors).reduce((sum, count) => sum + count, 0),
  };
}

async function loadAndRestart(cluster: Cluster, { options, say }: Bench): Promise<Figures> {
  const { seconds } = await cluster.fill('bulk', options.keys);
  await sleep(REST_AFTER_LOAD_MS);
  const rss = cluster.residentMiB('VmRSS');
  const peak = cluster.residentMiB('VmHWM');
  const disk = cluster.diskMiB();
  say(`  RSS MiB a node ${whole(rss)}, disk MiB a node ${whole(disk)}`);
  const restarted = await killAndStart(cluster, options.keys);
  await sleep(REST_AFTER_LOAD_MS);
  return {
    loadSeconds: seconds,
    rssMiB: highest(rss),
    peakRssMiB: highest(peak),
    diskMiB: highest(disk),
    ...restarted,
    restartedRssMiB: highest(cluster.residentMiB('VmRSS')),
  };
}

/**
 * Kills all nodes at once with SIGKILL, and starts them at once. A node is healthy when it answers
 * a linearizable read of the last written key.
 */
async function killAndStart(cluster: Cluster, keys: number): Promise<{ restartFirstMs: number; restartAllMs: number }> {
  await cluster.killAll();
  const began = performance.now();
  for (let node = 0; node < NODES; node++) cluster.startNode(node);
  const spawnedMs = performance.now() - began;
  const { firstMs, allMs } = await cluster.healthy(cluster.bulkKey(keys - 1));
  return { restartFirstMs: spawnedMs + firstMs, restartAllMs: spawnedMs + allMs };
}

/**
 * Runs both systems side by side, and measures one while the other is idle. So both figures of a
 * pair are for the same state of the machine.
 */
async function* sideBySide(bench: Bench, measure: (cluster: Cluster) => Promise<Figures>): AsyncGenerator<Round> {
  const kvorum = await create(bench, 'kvorum', 'kvorum');
  const etcd = bench.etcd === null ? null : await create(bench, 'etcd', 'etcd');
  await kvorum.start();
  await etcd?.start();
  await sleep(SETTLE_MS);
  for (let round = 1; round <= bench.options.rounds; round++) {
    const ours = await measure(kvorum);
    const theirs = etcd === null ? null : await measure(etcd);
    bench.say(
      `round ${round} of ${bench.options.rounds}: ${textOf(ours)}${theirs === null ? '' : ` beside ${textOf(theirs)}`}`,
    );
    yield { kvorum: ours, other: theirs };
  }
  await kvorum.remove();
  await etcd?.remove();
}

async function* shapes(bench: Bench): AsyncGenerator<Round> {
  const { plan, rounds, warmupSeconds } = bench.options;
  if (plan === null) throw new Error('shapes without a plan');
  const kvorum = await create(bench, 'kvorum', 'kvorum');
  await kvorum.start();
  const etcd = bench.etcd === null ? null : await create(bench, 'etcd', 'etcd');
  await etcd?.start();
  yield* measureShapes(kvorum, etcd, { plan, rounds, hasWarmUp: warmupSeconds > 0, say: bench.say });
  await kvorum.remove();
  await etcd?.remove();
}

/** Measures many clients on three members and then many keys on one, the systems in turn. */
async function* scale(bench: Bench): AsyncGenerator<Round> {
  const { sandbox, etcd, options, say } = bench;
  const withKeys = async (cluster: Cluster): Promise<Figures> => {
    say(`${options.keys} keys: ${cluster.kind}`);
    await cluster.start();
    const figures = await measureKeys(cluster, options.keys);
    await cluster.remove();
    return figures;
  };
  for await (const { kvorum, other } of paired(bench, (cluster) => measureRenewals(cluster, options))) {
    const ours = await withKeys(await KvorumCluster.createSingle(sandbox, 'kvorum'));
    const theirs = etcd && (await withKeys(await EtcdCluster.createSingle(sandbox, 'etcd', etcd, ETCD_SHORT_LOG)));
    yield { kvorum: { ...ours, ...kvorum }, other: theirs && { ...theirs, ...other } };
  }
}

/** Measures a connection between two peers. Needs neither a cluster nor etcd. */
async function* links({ options, say }: Bench): AsyncGenerator<Round> {
  for (let round = 1; round <= options.rounds; round++) {
    const kvorum = { ...(await measureLinks()) };
    say(`round ${round} of ${options.rounds}: ${kvorum.linkMs.toFixed(1)} ms of CPU a link`);
    yield { kvorum, other: null };
  }
}

/** Measures the same cluster with and without an open tab of the web console. */
async function* consoles({ sandbox, options, say }: Bench): AsyncGenerator<Round> {
  const cluster = await KvorumCluster.create(sandbox, 'kvorum', options.via);
  await cluster.start();
  const { seconds, rounds, rate } = options;
  for await (const kvorum of measureConsole(cluster, { seconds, rounds, rate: rate ?? CONSOLE_WRITES })) {
    say(`a tab adds ${kvorum['restHome']?.toFixed(1)} % at rest, ${kvorum['writesHome']?.toFixed(1)} % under writes`);
    yield { kvorum, other: null };
  }
  await cluster.remove();
}

/** Measures nodes with and without an access policy. */
async function* access({ sandbox, options, say }: Bench): AsyncGenerator<Round> {
  let round = 0;
  for await (const { policy, none } of measureAccess(sandbox, options)) {
    const ratio = (key: 'getUs' | 'putUs'): string => (policy[key] / none[key]).toFixed(3);
    say(
      `round ${++round} of ${options.rounds}: CPU with a policy ÷ without: get ${ratio('getUs')}, put ${ratio('putUs')}`,
    );
    yield { kvorum: policy, other: none };
  }
}

/** Measures the stages of a put within a node. Needs neither a cluster nor etcd. */
async function* stages({ sandbox, options, say }: Bench): AsyncGenerator<Round> {
  for (let round = 1; round <= options.rounds; round++) {
    const folder = join(sandbox.folder, `stages-${round}`);
    // While half of the clients are answered, the requests of the others are in transit.
    const batch = Math.max(1, Math.round(options.clients / 2));
    const { us, cpuUs, gcUs } = await measureStages({ folder, batch, batches: Math.ceil(options.keys / batch) });
    say(`round ${round} of ${options.rounds}: ${cpuUs.toFixed(1)} µs of CPU a put`);
    yield { kvorum: { ...us, cpuUs, gcUs }, other: null };
  }
}

async function* failover(bench: Bench): AsyncGenerator<Round> {
  yield* sideBySide(bench, async (cluster) => {
    const { killed, ms } = await cluster.failover();
    await cluster.killNode(killed);
    cluster.startNode(killed);
    await cluster.healthy();
    await sleep(SETTLE_MS);
    return { ms };
  });
}

async function* restarts(bench: Bench): AsyncGenerator<Round> {
  const filled = new Set<Cluster>();
  yield* sideBySide(bench, async (cluster) => {
    if (!filled.has(cluster)) await cluster.fill('bulk', bench.options.keys);
    filled.add(cluster);
    await sleep(SETTLE_MS);
    return await killAndStart(cluster, bench.options.keys);
  });
}

function whole(values: readonly (number | null)[]): string {
  return values.map((value) => (value === null ? '-' : Math.round(value))).join(' ');
}

function textOf(figures: Figures): string {
  return Object.values(figures)
    .map((value) => (value === null ? '-' : `${Math.round(value)} ms`))
    .join(', ');
}
