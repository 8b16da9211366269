/**
 * Timed tasks of the leader for work sharding. It revokes shards from owners whose drain timeout
 * has passed, and proposes to balance spaces when a delay has ended.
 *
 * Every node runs this class. Only the leader proposes.
 */
import { KvorumError } from '../../../errors.ts';
import type { Ownership, ShardEffect } from '../../../shard/types.ts';
import { JOB_TIMEOUT_MS, type RequestHandler } from '../request-handler.ts';
import type { StateClock } from '../../replica/state-clock.ts';

/** Limit on the shards in one command. */
const MAX_REVOKED = 4096;

export interface ShardKeeperOptions {
  readonly calls: RequestHandler;
  /** Clock for the time stamps of log entries. */
  readonly clock: StateClock;
  /** Logs the error of a failed proposal, which is repeated. */
  readonly failed: (error: unknown) => void;
}

interface Drain extends Ownership {
  readonly owner: number;
  readonly drainVersion: number;
  /** Time on this node's clock at which it led and had applied the owner's acknowledgement. */
  acknowledgedAt: number | null;
}

export class ShardKeeper {
  readonly #options: ShardKeeperOptions;
  /** State-machine time of the next check of a space; null: not before the space changes. */
  readonly #checks = new Map<string, number | null>();
  readonly #drains = new Map<string, Drain[]>();
  #term: number | null = null;
  #isBalancing = false;
  #isRevoking = false;

  constructor(options: ShardKeeperOptions) {
    this.#options = options;
  }

  effect({ space: name, version }: ShardEffect): void {
    // The state is read when this node next leads.
    if (this.#term === null) return;
    if (version === 0) {
      this.#checks.delete(name);
      this.#drains.delete(name);
    } else this.#look(name);
  }

  /** `term`: the term in which this node leads, null when it does not. Called every 100 ms. */
  tick(term: number | null): void {
    if (term !== this.#term) this.#termChanged(term);
    if (term === null) return;
    this.#revoke(term);
    this.#balance(term);
  }

  /**
   * Restarts all timers when this node becomes the leader. So a drain can take longer, never
   * shorter.
   */
  #termChanged(term: number | null): void {
    this.#term = term;
    this.#checks.clear();
    this.#drains.clear();
    if (term === null) return;
    for (const name of this.#table.names()) {
      this.#look(name);
      // Checks that became due while there was no leader are due now.
      this.#checks.set(name, 0);
    }
  }

  get #table() {
    return this.#options.calls.machine.coordinator.shards.table;
  }

  #look(name: string): void {
    const space = this.#table.get(name);
    if (space === undefined) return;
    this.#checks.set(name, this.#table.nextCheck(name));
    const before = new Map((this.#drains.get(name) ?? []).map((drain) => [drain.shard, drain]));
    const drains: Drain[] = [];
    for (const [shard, { owner, token, drainVersion }] of space.shards.entries()) {
      if (owner === 0 || drainVersion === 0) continue;
      const known = before.get(shard);
      drains.push(known?.token === token ? known : { shard, token, owner, drainVersion, acknowledgedAt: null });
    }
    if (drains.length === 0) this.#drains.delete(name);
    else this.#drains.set(name, drains);
  }

  #revoke(term: number): void {
    const { calls } = this.#options;
    const now = calls.env.now();
    for (const [name, drains] of this.#drains) {
      const space = this.#table.get(name);
      const due: Ownership[] = [];
      for (const drain of drains) {
        const owner = space?.instances.get(drain.owner);
        if (owner === undefined || owner.seenVersion < drain.drainVersion) continue;
        drain.acknowledgedAt ??= now;
        if (now - drain.acknowledgedAt >= owner.drainTimeoutMs) due.push({ shard: drain.shard, token: drain.token });
      }
      if (due.length === 0 || this.#isRevoking) continue;
      this.#isRevoking = true;
      calls
        .propose(
          { type: 'shardsRevoke', term, space: name, shards: due.slice(0, MAX_REVOKED) },
          { timeoutMs: JOB_TIMEOUT_MS },
        )
        .catch((error: unknown) => this.#failed(error))
        .finally(() => {
          this.#isRevoking = false;
        });
    }
  }

  #balance(term: number): void {
    if (this.#isBalancing) return;
    const time = this.#options.clock.now();
    const spaces = [...this.#checks].filter(([, check]) => check !== null && check <= time).map(([name]) => name);
    if (spaces.length === 0) return;
    this.#isBalancing = true;
    this.#options.calls
      .propose({ type: 'shardsBalance', term, spaces }, { timeoutMs: JOB_TIMEOUT_MS })
      .then(() => {
        if (this.#term === term) for (const name of spaces) this.#look(name);
      })
      .catch((error: unknown) => this.#failed(error))
      .finally(() => {
        this.#isBalancing = false;
      });
  }

  #failed(error: unknown): void {
    // A node that closes cannot propose. The next leader checks by itself.
    if (KvorumError.is(error, 'ERR_CLOSED')) return;
    this.#options.failed(error);
  }
}
