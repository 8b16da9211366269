/** Reads all files of this node at low speed while it works, and verifies their checksums. */
import { KvorumError } from '../../errors.ts';
import type { CheckedPart, Store } from '../../storage/types.ts';
import type { Environment } from '../platform/env.ts';
import type { CallOptions } from '../../api/calls.ts';
import type { DiskCheck, DiskCheckReport } from '../../api/disk-check.ts';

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

export interface DiskCheckerOptions {
  readonly env: Pick<Environment, 'now' | 'after'>;
  readonly store: Pick<Store, 'checkFiles'>;
}

interface Running {
  /** Reason for an early end of the check. Null: the consumer has closed it. */
  end: Error | null | undefined;
}

export class DiskChecker {
  readonly #options: DiskCheckerOptions;
  #running: Running | null = null;

  constructor(options: DiskCheckerOptions) {
    this.#options = options;
  }

  /** `signal` ends the check, too. */
  open({ signal }: CallOptions = {}): DiskCheck {
    signal?.throwIfAborted();
    const { store } = this.#options;
    if (store.checkFiles === undefined) throw new KvorumError('ERR_NOT_FOUND', 'this node has no files to check');
    if (this.#running !== null) {
      throw new KvorumError('ERR_OVERLOADED', 'this node is checking its files already; retry later');
    }
    const running: Running = { end: undefined };
    this.#running = running;
    const close = (): void => {
      running.end = null;
      if (this.#running === running) this.#running = null;
      signal?.removeEventListener('abort', close);
    };
    signal?.addEventListener('abort', close);
    return { reports: this.#reports(store.checkFiles(), running), close };
  }

  async *#reports(
    parts: AsyncIterable<CheckedPart>,
    running: Running,
  ): AsyncGenerator<DiskCheckReport, void, undefined> {
    const { env } = this.#options;
    const damage: string[] = [];
    let [bytes, records, totalBytes] = [0, 0, 0];
    let [began, reported] = [env.now(), env.now()];
    for await (const part of parts) {
      bytes += part.bytes;
      records += part.records;
      ({ totalBytes } = part);
      if (part.damage !== null) damage.push(part.damage);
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
    yield { bytes, totalBytes, records, damage, done: true };
  }

  #rest(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.#options.env.after(Math.min(ms, MAX_REST_MS), resolve);
    });
  }

  /** Ends a running check: its reader notices that the last report is missing. */
  close(): void {
    if (this.#running !== null) this.#running.end = new KvorumError('ERR_CLOSED', 'the node is closed');
  }
}
