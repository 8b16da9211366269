/**
 * InstanceHealth decides whether an instance cannot work, from its health check and from the
 * results of its functions. A few shards that fail say nothing about the instance: they may fail
 * everywhere.
 */
import type { Failure } from '../../api/shard-failures.ts';
import { messageOf } from '../../errors.ts';
import { checkNames } from '../calls/unknown-options.ts';
import { durationMs } from '../duration.ts';
import type { ClientEnvironment } from '../environment.ts';
import { FETCH_CHECKER, startCheck } from '../services/check.ts';
import type { RunningCheck } from '../services/check.ts';
import { invalid } from './options.ts';
import type { ShardMap } from './messages.ts';
import type { ShardCheck } from './options.ts';
import type { Shard } from './shard.ts';

const KINDS = ['run', 'http', 'tcp'];
/** Shortest time for which a failure must last before the instance withdraws. */
const MIN_PATIENCE_MS = 10_000;
/** Time in which a peer stores a failure that it has noticed. */
const RECORD_MS = 2000;
/** Up to so many shards, or a quarter of those of an instance, may well fail everywhere. */
const FEW_SHARDS = 8;
/** Time by which a peer may need longer than this instance to give up a shard. */
const GIVE_UP_SPREAD_MS = 20_000;
/** Longest time between two uses of a resource that is inferred from the errors of workers. */
const MAX_POLL_MS = 60_000;

/** Errors in a row of the function for one ownership. */
interface Errors {
  readonly firstAt: number;
  readonly lastAt: number;
  readonly reason: string;
  readonly hasWorked: boolean;
}

/** A shard that was released for its errors. */
interface GivenUp {
  readonly at: number;
  /** A peer that keeps the shard for this long can work on it. */
  readonly provenAfterMs: number;
  /** Its ownership at a peer. */
  peer: { readonly token: number; readonly since: number } | null;
}

export class InstanceHealth {
  /** Called after each failure. */
  onFailure: () => void = () => undefined;
  /** True while the peers know that this instance fails. It then keeps its failing shards. */
  isRecorded = false;
  readonly #environment: ClientEnvironment;
  readonly #results = new WeakMap<Shard, Errors | 'works'>();
  /** Shards that were released for their errors since any shard has last worked. */
  readonly #givenUp = new Map<number, GivenUp>();
  #check: RunningCheck | null = null;
  #checkError: string | null = null;
  #patienceMs = MIN_PATIENCE_MS;

  constructor(environment: ClientEnvironment) {
    this.#environment = environment;
  }

  /**
   * Returns the time within which a peer reports a failure that both have. Workers that poll notice
   * it one after the other, and those of the peer need as long.
   */
  patienceMs(held: readonly Shard[]): number {
    if (this.#checkError !== null) return this.#patienceMs;
    const times = held.flatMap((shard) => {
      const errors = this.#errorsOf(shard);
      return errors?.hasWorked === true ? errors.firstAt : [];
    });
    const pollMs = Math.min(MAX_POLL_MS, Math.max(...times) - Math.min(...times));
    return Math.max(this.#patienceMs, pollMs + RECORD_MS);
  }

  /** Throws ERR_INVALID_ARGUMENT (`details.option`). */
  startCheck(check: ShardCheck, address = ''): void {
    if (typeof check !== 'object' || check === null || 'ttl' in check || !KINDS.some((kind) => kind in check)) {
      throw invalid('check', 'an object with run, http or tcp');
    }
    if ('run' in check && typeof check.run !== 'function') throw invalid('check.run', 'a function');
    checkNames('join', check, { run: 1, http: 1, tcp: 1, interval: 1, timeout: 1 }, 'check.');
    const { interval = '5s', timeout = '2s' } = check;
    const noticeMs = 1.1 * durationMs('check.interval', interval) + durationMs('check.timeout', timeout);
    this.#patienceMs = Math.max(MIN_PATIENCE_MS, noticeMs + RECORD_MS);
    const probe = { ...check, interval, timeout, failures: 1 };
    this.#check = startCheck(this.#environment, probe, address, FETCH_CHECKER, ({ note }) => {
      // The first call comes before the first probe.
      if (this.#check === null) return;
      this.#checkError = note;
      if (note === null) return;
      // In an outage of all, peers keep shards on which they cannot work.
      this.#givenUp.clear();
      this.onFailure();
    });
  }

  stop(): void {
    this.#check?.stop();
  }

  worked(shard: Shard): void {
    if (shard.draining.aborted) return;
    this.#results.set(shard, 'works');
    this.#givenUp.clear();
  }

  failed(shard: Shard, error: unknown): void {
    if (shard.draining.aborted) return;
    const now = this.#environment.now();
    const { firstAt, hasWorked } = this.#errorsOf(shard) ?? { firstAt: now, hasWorked: this.#results.has(shard) };
    this.#results.set(shard, { firstAt, hasWorked, lastAt: now, reason: messageOf(error) });
    this.onFailure();
  }

  /** Releases a shard that keeps failing, unless the whole instance fails. */
  giveUp(shard: Shard): void {
    if (this.isRecorded || shard.draining.aborted) return;
    const at = this.#environment.now();
    const provenAfterMs = at - (this.#errorsOf(shard)?.firstAt ?? at) + GIVE_UP_SPREAD_MS;
    if (!this.#givenUp.has(shard.number)) this.#givenUp.set(shard.number, { at, provenAfterMs, peer: null });
    shard.release();
  }

  /** Notes since when peers have the shards that this instance has given up. */
  follow(feed: { readonly map: ShardMap | null }, ownLease: string): void {
    for (const [shard, givenUp] of this.#givenUp) {
      const { lease = null, token = null } = feed.map?.owners[shard] ?? {};
      if (lease === null || token === null || lease === ownLease) givenUp.peer = null;
      else if (givenUp.peer?.token !== token) givenUp.peer = { token, since: this.#environment.now() };
    }
  }

  /** Forgets the shards of an earlier lease. */
  reset(): void {
    this.#givenUp.clear();
  }

  /**
   * Returns why an instance with these shards cannot work, null if it can. Only errors from the
   * time `since` on count: the cause of an older error may be gone.
   *
   * An instance that loaded most shards before it broke fails on new shards only. It is found by
   * failing on the shards that it gets in exchange for those that it has given up, unless these
   * may fail everywhere.
   */
  failure(held: readonly Shard[], since = -Infinity): Failure | null {
    if (this.#checkError !== null) return { cause: 'check', reason: this.#checkError };
    const failing = held.flatMap((shard) => this.#errorsOf(shard) ?? []).filter(({ lastAt }) => lastAt >= since);
    const givenUpAt = this.#blamedSince(held.length);
    const isMost = failing.length > 1 && failing.length > held.length / 2;
    const shown = isMost ? failing[0] : failing.find(({ firstAt }) => firstAt > givenUpAt);
    return shown === undefined ? null : { cause: 'work', reason: shown.reason };
  }

  /** Judges a trial on these shards. Returns null while it is open. */
  verdict(held: readonly Shard[]): Failure | 'passed' | null {
    const failing = held.flatMap((shard) => this.#errorsOf(shard) ?? []);
    if (failing.length > held.length / 2) return { cause: 'work', reason: failing[0]!.reason };
    const working = held.filter((shard) => this.#results.get(shard) === 'works');
    return this.failure([]) ?? (held.length > 0 && working.length >= held.length / 2 ? 'passed' : null);
  }

  /**
   * Returns when the first shard was given up, if the fault lies with this instance: they are many,
   * or a peer works on one. Otherwise Infinity.
   */
  #blamedSince(heldCount: number): number {
    const all = [...this.#givenUp.values()];
    const now = this.#environment.now();
    const worksElsewhere = all.some(({ peer, provenAfterMs }) => peer !== null && now - peer.since >= provenAfterMs);
    return all.length > (worksElsewhere ? 1 : Math.max(FEW_SHARDS, heldCount / 4)) ? all[0]!.at : Infinity;
  }

  #errorsOf(shard: Shard): Errors | undefined {
    const result = this.#results.get(shard);
    return result === 'works' ? undefined : result;
  }
}
