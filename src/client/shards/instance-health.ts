/**
 * InstanceHealth decides whether an instance cannot work, from its health check and from the
 * results of its functions. A few shards that fail say nothing about the instance: they may fail
 * everywhere.
 */
import type { Failure } from '../../api/shard-failures.ts';
import { durationMs } from '../../base/duration-option.ts';
import type { ClientEnvironment } from '../../base/environment.ts';
import { invalidOption, messageOf } from '../../errors.ts';
import { checkNames } from '../calls/unknown-options.ts';
import { FETCH_CHECKER, startCheck, type RunningCheck } from '../services/check.ts';
import type { ShardCheck } from './options.ts';
import type { Shard } from './shard.ts';

const KINDS = ['run', 'http', 'tcp'];
/** Shortest time for which a failure must last before the instance withdraws. */
const MIN_PATIENCE_MS = 10_000;
/** Time in which a peer stores a failure that it has noticed. */
const RECORD_MS = 2000;
/** So many shards may well fail everywhere. */
const FEW_SHARDS = 8;
/** Shortest time between two exchanges of working shards, if the first has shown nothing. */
const EXCHANGE_MS = 60_000;
/** Time for which a shard that has failed in a sound instance causes no further exchange. */
const EXCUSED_MS = 3_600_000;
/** Longest time between two uses of a resource that is inferred from the errors of workers. */
const MAX_POLL_MS = 60_000;

/** Consecutive errors of the function for one ownership. */
interface Errors {
  readonly firstAt: number;
  readonly lastAt: number;
  readonly reason: string;
  readonly hasWorked: boolean;
}

export class InstanceHealth {
  /** Called after each failure. */
  onFailure: () => void = () => undefined;
  /** Returns the shards of the instance that do not drain. */
  held: () => readonly Shard[] = () => [];
  /** True while the peers know that this instance fails. It then keeps its failing shards. */
  isRecorded = false;
  readonly #environment: ClientEnvironment;
  readonly #results = new WeakMap<Shard, Errors | 'works'>();
  /** Shards that were released for their errors since any shard has last worked, and when. */
  readonly #givenUp = new Map<number, number>();
  /** Shards that have failed although an exchange has shown that the instance works, and when. */
  readonly #excused = new Map<number, number>();
  /** Time of the last exchange since any shard has worked. */
  #exchangedAt: number | null = null;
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
      throw invalidOption('check', 'must be an object with run, http or tcp');
    }
    if ('run' in check && typeof check.run !== 'function') throw invalidOption('check.run', 'must be a function');
    checkNames('join', check, { run: 1, http: 1, tcp: 1, interval: 1, timeout: 1 }, 'check.');
    const { interval = '5s', timeout = '2s' } = check;
    const noticeMs = 1.1 * durationMs('check.interval', interval) + durationMs('check.timeout', timeout);
    // Three checks in a row. By then, a peer has also stored a failure that both have.
    this.#patienceMs = Math.max(MIN_PATIENCE_MS, 2 * noticeMs);
    const probe = { ...check, interval, timeout, failures: 1 };
    this.#check = startCheck(this.#environment, probe, address, FETCH_CHECKER, ({ note }) => {
      // The first call comes before the first probe.
      if (this.#check === null) return;
      this.#checkError = note;
      if (note !== null) this.onFailure();
    });
  }

  stop(): void {
    this.#check?.stop();
  }

  worked(shard: Shard): void {
    if (shard.draining.aborted) return;
    this.#results.set(shard, 'works');
    if (this.#exchangedAt !== null) for (const [number, at] of this.#givenUp) this.#excused.set(number, at);
    this.reset();
  }

  failed(shard: Shard, error: unknown): void {
    if (shard.draining.aborted) return;
    const now = this.#environment.now();
    const { firstAt, hasWorked } = this.#errorsOf(shard) ?? { firstAt: now, hasWorked: this.#results.has(shard) };
    this.#results.set(shard, { firstAt, hasWorked, lastAt: now, reason: messageOf(error) });
    this.onFailure();
  }

  /**
   * Releases a shard that keeps failing, unless the whole instance fails. From the second such
   * shard on, it is unclear whether they or the instance are at fault. So it also releases working
   * shards: just enough for `failure` to decide by those that balancing gives it in exchange.
   */
  giveUp(shard: Shard): void {
    if (this.isRecorded || shard.draining.aborted) return;
    const now = this.#environment.now();
    this.#givenUp.getOrInsert(shard.number, now);
    shard.release();
    const suspects = [...this.#givenUp.keys()];
    const isNew = suspects.some((number) => now - (this.#excused.get(number) ?? -Infinity) >= EXCUSED_MS);
    if (suspects.length < 2 || !isNew || now - (this.#exchangedAt ?? -Infinity) < EXCHANGE_MS) return;
    this.#exchangedAt = now;
    const working = this.held().filter((each) => this.#results.get(each) === 'works');
    for (const each of working.slice(0, Math.min(FEW_SHARDS, Math.floor(working.length / 2)) + 1)) each.release();
  }

  /** Forgets the shards of an earlier lease. */
  reset(): void {
    this.#exchangedAt = null;
    this.#givenUp.clear();
  }

  /**
   * Returns why an instance with these shards cannot work, null if it can. Only errors from the
   * time `since` on count: the cause of an older error may be gone.
   *
   * An instance that loaded most shards before it broke fails on new shards only. It is found by
   * failing on more than a few shards in a row, some of them in exchange for those it has given up.
   */
  failure(held: readonly Shard[], since = -Infinity): Failure | null {
    if (this.#checkError !== null) return { cause: 'check', reason: this.#checkError };
    const failing = held.flatMap((shard) => this.#errorsOf(shard) ?? []).filter(({ lastAt }) => lastAt >= since);
    const numbers = held.flatMap((shard) => (this.#errorsOf(shard) === undefined ? [] : shard.number));
    const isMany = new Set([...this.#givenUp.keys(), ...numbers]).size > FEW_SHARDS;
    const [givenUpAt = Infinity] = isMany && this.#givenUp.size > 1 ? this.#givenUp.values() : [];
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

  #errorsOf(shard: Shard): Errors | undefined {
    const result = this.#results.get(shard);
    return result === 'works' ? undefined : result;
  }
}
