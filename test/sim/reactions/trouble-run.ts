/** Plays a plan once, with or without Kvorum's reactions, and measures it. */
import { Random } from '../../../src/testing/random.ts';
import { SimCluster } from '../../../src/testing/sim-cluster.ts';
import { SickHosts } from '../sick-hosts.ts';
import type { Server } from './client-host.ts';
import { Fleet, type Tally } from './fleet.ts';
import { Processor } from './processor.ts';
import type { TroublePlan } from './trouble-plan.ts';

/** Length of the periods whose requests are compared. */
export const WINDOW_S = 5;
/** Time after the trouble within which everything must be as before. */
const RECOVERY_S = 30;
/** Share of a core that the smallest pod has. */
const SMALLEST_POD = 0.1;

export interface Measurements {
  readonly virtualMs: number;
  /** Counts of one window before the trouble, and of one after the recovery. */
  readonly before: Tally;
  readonly after: Tally;
  /** Counts from the beginning of the trouble to the end of the recovery. */
  readonly trouble: Tally;
  /** Most requests in a window of the trouble. A shorter trouble begins its only window. */
  readonly mostRequests: number;
  /** Most connections of one client. */
  readonly mostConnections: number;
  readonly leaderChanges: number;
  /** Sum over the seconds: shards on which no instance without trouble works. */
  readonly idleShardSeconds: number;
  /** State after the recovery. */
  readonly withdrawn: number;
  readonly shares: readonly number[];
  readonly deafWatches: number;
}

export class TroubleRun {
  readonly #plan: TroublePlan;
  readonly #write: ((line: string) => void) | null;
  readonly #random: Random;
  readonly #sickHosts: SickHosts;
  readonly #cluster: SimCluster;
  readonly #servers: readonly Server[];
  readonly #fleet: Fleet;
  /** Counts at each whole second since the fleet has settled. */
  readonly #tallies: Tally[] = [];
  #leader: string | null = null;
  #leaderChanges = 0;
  #idleShardSeconds = 0;

  /** Without reactions, no call is hedged, no instance has a check, and no leader hands over. */
  constructor(plan: TroublePlan, hasReactions: boolean, write: ((line: string) => void) | null) {
    this.#plan = plan;
    this.#write = write;
    this.#random = new Random(plan.seed).fork();
    const hosts = new SickHosts(this.#random.fork());
    this.#sickHosts = hosts;
    this.#cluster = new SimCluster({
      seed: plan.seed,
      nodes: plan.members,
      network: { delayMs: (from, to) => 1 + hosts.delayMs(from, to) },
      writeMs: (name) => 2 + hosts.writeMs(name),
    });
    const { nodes, time } = this.#cluster;
    for (const node of nodes) node.options = { ...node.options, keepLead: !hasReactions };
    this.#servers = nodes.map((node) => ({ node, processor: new Processor(time), requestMs: plan.requestMs }));
    this.#fleet = new Fleet(plan, time, this.#random.fork(), this.#servers, hasReactions);
  }

  async run(): Promise<Measurements> {
    try {
      return await this.#play();
    } finally {
      this.#cluster.close();
    }
  }

  async #play(): Promise<Measurements> {
    const plan = this.#plan;
    const cluster = this.#cluster;
    const fleet = this.#fleet;
    await cluster.start();
    fleet.start(10_000);
    const startsLater = plan.kind === 'small-pod' ? plan.hit : 0;
    for (let at = startsLater; at < plan.instances; at++) fleet.join(at);
    await cluster.advance(10_000 + plan.restMs);
    if (startsLater < plan.instances) await cluster.until(() => fleet.workingShards === plan.shards, 'all shards work');

    this.#leader = cluster.leader?.name ?? null;
    this.#tallies.push(fleet.tally);
    await this.#pass(WINDOW_S);
    for (const host of fleet.hosts) host.mostConnections = 0;
    this.#idleShardSeconds = 0;
    const cures = Array.from({ length: plan.hit }, (_, at) => this.#infect(at));
    cluster.time.schedule(plan.durationMs, () => cures.forEach((cure) => cure()));
    const troubleS = Math.ceil(plan.durationMs / 1000);
    await this.#pass(troubleS + RECOVERY_S);
    const instances = Array.from(fleet.instances.values());
    const withdrawn = plan.instances - instances.filter(({ withdrawal }) => withdrawal === null).length;
    const shares = instances.map(({ owned }) => owned.length);
    await this.#pass(WINDOW_S);
    const deafWatches = await cluster.run(fleet.notifyWatches());
    await cluster.advance('2s');

    const recoveredAt = WINDOW_S + troubleS + RECOVERY_S;
    const length = Math.max(1, troubleS - WINDOW_S + 1);
    const windows = Array.from({ length }, (_, at) => this.#between(WINDOW_S + at, 2 * WINDOW_S + at));
    return {
      virtualMs: cluster.now,
      before: this.#between(0, WINDOW_S),
      trouble: this.#between(WINDOW_S, recoveredAt),
      after: this.#between(recoveredAt, recoveredAt + WINDOW_S),
      mostRequests: Math.max(...windows.map(({ requests }) => requests)),
      mostConnections: Math.max(...fleet.hosts.map(({ mostConnections }) => mostConnections)),
      leaderChanges: this.#leaderChanges,
      idleShardSeconds: this.#idleShardSeconds,
      withdrawn,
      shares,
      deafWatches: deafWatches(),
    };
  }

  /** Begins the trouble of one part, and returns its cure. */
  #infect(part: number): () => void {
    const { kind, strength, durationMs, seed, members } = this.#plan;
    const { time } = this.#cluster;
    const fleet = this.#fleet;
    const { node, processor } = this.#servers[(seed + part) % members]!;
    switch (kind) {
      case 'pause':
        node.pause();
        processor.run(durationMs, () => undefined);
        return () => node.resume();
      case 'down':
        node.crash();
        return () => void node.start();
      case 'disk':
      case 'link':
        return this.#sickHosts.infect(time, node, kind, strength);
      case 'starved': {
        processor.speed = 20 / (20 + 400 * strength);
        // The hosts do not pause in step.
        let cure = (): void => undefined;
        time.schedule(400 * this.#random.float(), () => (cure = this.#sickHosts.infect(time, node, kind, strength)));
        return () => {
          processor.speed = 1;
          cure();
        };
      }
      case 'check': {
        const { check } = fleet;
        const failure = (): Promise<never> =>
          seed % 2 === 0 ? Promise.reject(new Error('the database is away')) : new Promise(() => undefined);
        let isCured = false;
        fleet.check = (at) => (at === part && !isCured && this.#random.chance(strength) ? failure() : check(at));
        return () => void (isCured = true);
      }
      case 'small-pod':
        fleet.hosts[part]!.processor.speed = SMALLEST_POD * (2 - strength);
        fleet.join(part);
        return () => void (fleet.hosts[part]!.processor.speed = 1);
    }
  }

  async #pass(seconds: number): Promise<void> {
    const cluster = this.#cluster;
    const fleet = this.#fleet;
    for (let second = 0; second < seconds; second++) {
      await cluster.advance('1s');
      if (fleet.failure !== null) throw new Error('a client has stopped its work', { cause: fleet.failure });
      const leader = cluster.leader?.name ?? this.#leader;
      if (leader !== this.#leader) this.#leaderChanges++;
      this.#leader = leader;
      this.#idleShardSeconds += this.#plan.shards - fleet.workingShards;
      const at = this.#tallies.push(fleet.tally) - 1;
      if (this.#write === null) continue;
      const counts = Object.entries(this.#between(at - 1, at)).filter(([, count]) => count > 0);
      const shares = Array.from(fleet.instances.values(), ({ owned }) => owned.length);
      const shown = counts.map(([name, count]) => `${name} ${Math.round(count)}`).join(', ');
      this.#write(`${String(at - WINDOW_S).padStart(4)} s  ${leader} leads  shards ${shares.join(' ')}  ${shown}`);
    }
  }

  #between(fromS: number, toS: number): Tally {
    const tally = { ...this.#tallies[toS]! };
    for (const name of Object.keys(tally) as (keyof Tally)[]) tally[name] -= this.#tallies[fromS]![name];
    return tally;
  }
}
