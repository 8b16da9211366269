/**
 * Recovery waits until the effects of a fault are over: the cluster serves, the leases of dead
 * processes have ended, shards have returned, and each client succeeds again. Only then may the lab
 * blame the service for a failed check.
 */
import { setTimeout as delay } from 'node:timers/promises';

import { showDuration } from '../../base/duration-text.ts';
import type { Scope } from '../faults/scope.ts';
import { Inconclusive } from '../types.ts';
import { holdsWithin } from '../until.ts';
import { awaitExpiry, wakeShards } from './cluster-queries.ts';
import type { LeasedHolding } from './holders.ts';
import type { ServiceClients } from './service-clients.ts';

/** The `timeout` of a run is meant for the service, and may be too short for an election. */
const MIN_CLUSTER_MS = 30_000;
/** Several times the default stabilization time. A space may also stay uneven on purpose. */
const BALANCE_MS = 10_000;
const BALANCE_POLL_MS = 200;
const WAKE_EVERY_MS = 2000;

export class Recovery {
  readonly #scope: Scope;
  readonly #clients: ServiceClients;
  readonly #timeoutMs: number;
  readonly #signal: AbortSignal;
  /** Each holding delays the run only once, even if a new process has taken over its lease. */
  readonly #awaited = new WeakSet<LeasedHolding>();

  constructor(scope: Scope, clients: ServiceClients, timeoutMs: number, signal: AbortSignal) {
    this.#scope = scope;
    this.#clients = clients;
    this.#timeoutMs = timeoutMs;
    this.#signal = signal;
  }

  /** Throws `Inconclusive` if the cluster or the service does not recover. */
  async complete(when: string): Promise<void> {
    await this.leaderTerm(when);
    await this.awaitHolders();
    await this.#awaitService(when);
  }

  /** Waits until all nodes follow one leader. Null under a fault that the test keeps active. */
  async leaderTerm(when: string): Promise<number | null> {
    const { lab, faults } = this.#scope;
    const timeoutMs = Math.max(MIN_CLUSTER_MS, this.#timeoutMs);
    let term: number | null = null;
    const isWhole = await holdsWithin(timeoutMs, this.#signal, async () => {
      if (faults.hasActive) return true;
      const views = await lab.views();
      const agreed = views.filter((view) => view.leader !== null && view.term === views[0]!.term);
      if (agreed.length === lab.nodes.length) term = agreed[0]!.term;
      return term !== null;
    });
    if (isWhole || this.#signal.aborted) return term;
    const what = `the nodes of the lab did not all follow a leader for ${showDuration(timeoutMs)} ${when}`;
    throw new Inconclusive([what, ...lab.nodes.map((node) => node.logTail(5))].join('\n'));
  }

  /** Waits until the leases of dead processes have ended, and all shards have owners. */
  async awaitHolders(): Promise<void> {
    const { instances, holders } = this.#scope;
    const isOrphan = ({ instance, from }: LeasedHolding): boolean =>
      instances.some(({ name, startedAt }) => name === instance && startedAt > from);
    const fresh = holders.all.filter((each) => !this.#awaited.has(each));
    const orphans = fresh.filter((each) => each.to === Infinity && isOrphan(each));
    // A process that has lost its shards may still have their data, which shows when they return.
    const lost = fresh.filter((each) => each.token === null && each.hasExpired && !isOrphan(each));
    for (const holding of [...orphans, ...lost]) this.#awaited.add(holding);
    await Promise.all(orphans.map((holding) => awaitExpiry(this.#scope, holding)));
    const shares = holders.all.filter(({ token }) => token === null);
    for (const space of new Set(shares.map(({ name }) => name))) {
      const owners = new Set(shares.filter(({ name }) => name === space).map(({ instance }) => instance));
      await this.#awaitShards(space, lost.some(({ name }) => name === space) ? owners.size : 1);
    }
  }

  /** Waits until each shard has an owner, and so many instances have shards that stay. */
  async #awaitShards(space: string, instances: number): Promise<void> {
    await holdsWithin(BALANCE_MS, this.#signal, async () => {
      const owners = (await wakeShards(this.#scope.lab, space))?.owners ?? [];
      const leases = new Set(owners.map(({ lease }) => lease));
      const isSpread = leases.size >= instances && !owners.some(({ draining }) => draining);
      if (!leases.has(null) && (instances === 1 || isSpread || owners.every(({ pinned }) => pinned))) return true;
      return await delay(BALANCE_POLL_MS, false);
    });
  }

  /** Waits until all instances serve, and each client has succeeded with a new operation. */
  async #awaitService(when: string): Promise<void> {
    const [{ lab, instances, holders }, clients, timeoutMs] = [this.#scope, this.#clients, this.#timeoutMs];
    const since = performance.now();
    const waiting = (): number => clients.countWithoutSuccess(since);
    const down = (): string[] => instances.filter(({ isServing }) => !isServing).map(({ name }) => name);
    while (!this.#signal.aborted && performance.now() < since + timeoutMs) {
      const sliceMs = Math.min(WAKE_EVERY_MS, timeoutMs);
      if (await holdsWithin(sliceMs, this.#signal, () => waiting() === 0 && down().length === 0)) return;
      // After an outage of the cluster, leases expire only now.
      const spaces = new Set(holders.all.filter(({ token }) => token === null).map(({ name }) => name));
      for (const space of spaces) await wakeShards(lab, space);
    }
    if (this.#signal.aborted) return;
    const what =
      down().length > 0
        ? `${down().join(' and ')} did not serve`
        : `${waiting()} of ${clients.count} clients had no successful operation`;
    const error =
      clients.lastError ?? (clients.pending.size > 0 ? 'no answer' : 'the function has recorded no operation');
    const logs = instances.filter((each) => each.logs() !== '').map((each) => each.logTail(5));
    throw new Inconclusive(
      [`${what} for ${showDuration(timeoutMs)} ${when}`, `Last error: ${error}`, ...logs].join('\n'),
    );
  }
}
