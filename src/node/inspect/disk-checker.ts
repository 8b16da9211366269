/**
 * DiskChecker reads all files and records of this node at low speed while it works, and verifies
 * their checksums and their sum. It does so on request, and by itself from time to time. Damage of
 * the state marks the member.
 */
import { KvorumError } from '../../errors.ts';
import type { CheckedPart, Store } from '../../storage/types.ts';
import type { Environment } from '../platform/env.ts';
import type { CallOptions } from '../../api/calls.ts';
import type { DiskCheck, DiskCheckReport } from '../../api/disk-check.ts';
import type { Logger } from '../../api/kvorum-node.ts';
import { describeDamage, readSteps, verified, withRecord } from '../replica/repair/verified-snapshot.ts';
import type { Replica } from '../replica/replica.ts';
import type { MemberPart } from '../types/member-part.ts';
import { nodeClosed } from '../types/node-closed.ts';

/**
 * The check pauses nine times as long as it has worked. So it uses at most a tenth of the disk and
 * of the processor. If the node or the disk is busy, a part takes longer, and so does the pause.
 */
const REST_FACTOR = 9;
/** Limits the pause after a slow part, for example if the process was suspended. */
const MAX_REST_MS = 1000;
const REPORT_EVERY_MS = 1000;
/** Ends the check of a failing disk, which can have damage everywhere. */
const MAX_DAMAGE = 20;

/**
 * The time between two background checks grows with the data, so that they take about a thousandth
 * of the processor. A start has just read everything, so the first check waits as long.
 */
const MIN_INTERVAL_MS = 30_000;
const INTERVAL_MS_PER_MIB = 30_000;
const MAX_INTERVAL_MS = 24 * 3_600_000;
/** A byte of the log is checked about twenty times as fast as a byte of the state. */
const LOG_WEIGHT = 1 / 20;

export interface DiskCheckerOptions {
  readonly name: string;
  readonly logger: Logger;
  readonly env: Pick<Environment, 'now' | 'after'>;
  readonly store: Pick<Store, 'checkFiles' | 'log' | 'state'>;
  readonly replica: Pick<Replica, 'trust' | 'machine' | 'loading' | 'replacements'>;
}

interface Running {
  readonly isBackground: boolean;
  /** Reason for an early end of the check. Null: the consumer has closed it. */
  end: Error | null | undefined;
}

export class DiskChecker implements MemberPart {
  readonly #options: DiskCheckerOptions;
  #running: Running | null = null;
  #lastEndMs: number;
  #hasLogDamage = false;
  #isClosed = false;

  constructor(options: DiskCheckerOptions) {
    this.#options = options;
    this.#lastEndMs = options.env.now();
  }

  /** The last check has found damage in the log, with which the member may not start again. */
  get hasLogDamage(): boolean {
    return this.#hasLogDamage;
  }

  /** `signal` ends the check, too. */
  open({ signal }: CallOptions = {}): DiskCheck {
    signal?.throwIfAborted();
    const { replica, store } = this.#options;
    if (store.checkFiles === undefined) throw new KvorumError('ERR_NOT_FOUND', 'this node has no files to check');
    if (this.#running?.isBackground === false) {
      throw new KvorumError('ERR_OVERLOADED', 'this node is checking its files already; retry later');
    }
    if (replica.loading) throw new KvorumError('ERR_OVERLOADED', 'this node is loading a snapshot; retry soon');
    if (this.#running !== null) this.#running.end = null;
    const running: Running = { isBackground: false, end: undefined };
    this.#running = running;
    const close = (): void => {
      this.#end(running);
      signal?.removeEventListener('abort', close);
    };
    signal?.addEventListener('abort', close);
    return { reports: this.#reports(running), close };
  }

  /** Begins a background check if it is due. Called periodically. */
  tick(): void {
    const { env, replica, store } = this.#options;
    const sinceMs = env.now() - this.#lastEndMs;
    if (sinceMs < MIN_INTERVAL_MS || this.#running !== null || this.#isClosed) return;
    if (replica.loading || replica.trust.level === 'withdrawn') return;
    const mib = (replica.machine.kv.bytes + store.log.bytes * LOG_WEIGHT) / 2 ** 20;
    if (sinceMs >= Math.min(MAX_INTERVAL_MS, mib * INTERVAL_MS_PER_MIB)) void this.#checkInBackground();
  }

  async #checkInBackground(): Promise<void> {
    const { env, logger, name } = this.#options;
    const running: Running = { isBackground: true, end: undefined };
    this.#running = running;
    try {
      for await (const _ of this.#reports(running));
    } catch (error) {
      if (!this.#isClosed) logger.warn({ node: name, err: error }, 'the background check of the files failed');
    } finally {
      this.#lastEndMs = env.now();
      this.#end(running);
    }
  }

  #end(running: Running): void {
    running.end = null;
    if (this.#running === running) this.#running = null;
  }

  async *#reports(running: Running): AsyncGenerator<DiskCheckReport, void, undefined> {
    const { env, replica } = this.#options;
    const { replacements, trust } = replica;
    const markBefore = trust.mark;
    const damage: string[] = [];
    let [bytes, records, totalBytes] = [0, 0, 0];
    let [began, reported] = [env.now(), env.now()];
    let [hasLogDamage, hasStateDamage] = [false, false];
    // A repair deletes the files, so later findings would say nothing about the new ones.
    const isReplaced = (): boolean => replica.replacements !== replacements;
    try {
      for await (const part of this.#parts(() => hasStateDamage)) {
        if (isReplaced()) break;
        bytes += part.bytes;
        records += part.records;
        totalBytes = Math.max(totalBytes, part.totalBytes);
        if (part.damage !== null) {
          damage.push(this.#found(part, part.damage));
          if (part.isOfLog === true) hasLogDamage = true;
          else hasStateDamage = true;
        }
        if (damage.length >= MAX_DAMAGE) break;
        await this.#rest((env.now() - began) * REST_FACTOR);
        if (running.end === null) return;
        if (running.end !== undefined) throw running.end;
        if (env.now() - reported >= REPORT_EVERY_MS) {
          reported = env.now();
          yield { bytes, totalBytes, records, damage: [...damage], done: false };
        }
        began = env.now();
      }
    } catch (error) {
      if (!isReplaced()) throw error;
    }
    if (isReplaced() && damage.length === 0) {
      throw new KvorumError(
        'ERR_OVERLOADED',
        'a repair or a first snapshot has replaced the files during their check; retry',
      );
    }
    this.#lastEndMs = env.now();
    this.#hasLogDamage = hasLogDamage;
    if (damage.length === 0 && trust.mark === markBefore) trust.verified();
    yield { bytes, totalBytes, records, damage, done: true };
  }

  /** Checks the files, and then the records: only their sum shows that one is missing. */
  async *#parts(hasStateDamage: () => boolean): AsyncGenerator<CheckedPart, void, undefined> {
    const { replica, store } = this.#options;
    yield* store.checkFiles?.() ?? [];
    if (hasStateDamage() || replica.loading) return;
    const part = { bytes: 0, records: 0, totalBytes: 0 };
    let snapshot;
    try {
      snapshot = verified(store.state.openSnapshot());
      for await (const _ of readSteps(snapshot)) yield { ...part, damage: null };
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_CORRUPT')) throw error;
      yield { ...part, damage: describeDamage(error) };
    } finally {
      snapshot?.close();
    }
  }

  /** Acts on damage, and returns its description. */
  #found({ isOfLog, record }: CheckedPart, finding: string): string {
    const { logger, name, replica } = this.#options;
    const damage = withRecord(finding, record);
    if (isOfLog !== true) replica.trust.damaged(damage);
    else {
      this.#hasLogDamage = true;
      logger.error(
        { node: name },
        `damage was found in the log: ${damage}; replace this member, see docs/operate/damaged-members.md`,
      );
    }
    return damage;
  }

  #rest(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.#options.env.after(Math.min(ms, MAX_REST_MS), resolve);
    });
  }

  /** Ends a running check: its reader notices that the last report is missing. */
  close(): void {
    this.#isClosed = true;
    if (this.#running !== null) this.#running.end = nodeClosed();
  }
}
