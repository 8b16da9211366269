/**
 * Exports the state of this member as snapshot files, while the member goes on working. The state
 * on disk is read by an iterator, so writes neither wait for the export nor change it.
 */
import { DEFAULT_TIMEOUT_MS } from '../../api/limits.ts';
import { KvorumError } from '../../errors.ts';
import { decodeMeta, isMetaKey, keyBeforeMeta } from '../../machine/meta.ts';
import type { SnapshotHeader } from '../../storage/snapshot-file/snapshot-format.ts';
import { snapshotFile } from '../../storage/snapshot-file/snapshot-writer.ts';
import type { StateSnapshot, StateStore } from '../../storage/types.ts';
import type { Environment } from '../platform/env.ts';
import { readSteps, verified } from '../replica/repair/verified-snapshot.ts';
import type { Replica } from '../replica/replica.ts';
import type { StateOptions } from '../../api/calls.ts';
import type { Snapshot } from '../../api/snapshot.ts';
import type { MemberPart } from '../types/member-part.ts';
import { nodeClosed } from '../types/node-closed.ts';
import { atBackupLevel } from './backup-level.ts';
import { contentOf } from './store-content.ts';

/** Limits the disk space that open iterators keep from being freed. */
const MAX_EXPORTS = 4;
const LOOK_MS = 10;

export interface SnapshotExporterOptions {
  readonly env: Environment;
  /** Returns the fields of the header that are not in the state. */
  readonly cluster: () => Pick<SnapshotHeader, 'clusterId' | 'leadMs' | 'lineage' | 'secretFingerprint'>;
  readonly replica: Pick<Replica, 'machine' | 'loading' | 'trust'> & {
    readonly damage: Pick<Replica['damage'], 'snapshotDamaged'>;
  };
  readonly state: StateStore;
  /** Resolves when the state machine may be read with this consistency. */
  readonly confirm: (options: StateOptions) => Promise<void>;
}

export class SnapshotExporter implements MemberPart {
  readonly #options: SnapshotExporterOptions;
  readonly #open = new Set<StateSnapshot>();
  #waiting = 0;
  #closed = false;

  constructor(options: SnapshotExporterOptions) {
    this.#options = options;
    const { trust } = options.replica;
    // The readers notice that their files are incomplete.
    trust.subscribe(() => {
      if (trust.refusal !== null) for (const state of this.#open) this.#close(state);
    });
  }

  /**
   * Rejects as a read, with ERR_OVERLOADED if too many exports are running, or with the signal's
   * reason.
   */
  async open(options: StateOptions): Promise<Snapshot> {
    if (this.#open.size + this.#waiting >= MAX_EXPORTS) {
      throw new KvorumError('ERR_OVERLOADED', `this node is sending ${MAX_EXPORTS} snapshots already; retry later`);
    }
    const { confirm, env, replica } = this.#options;
    const deadline = env.now() + (options.timeoutMs ?? DEFAULT_TIMEOUT_MS);
    this.#waiting++;
    try {
      await confirm(options);
      // A member that has just joined has no state before its first entry.
      await this.#flushed(Math.max(1, replica.machine.appliedIndex), deadline, options.signal);
      return await this.#start();
    } finally {
      this.#waiting--;
    }
  }

  /**
   * Waits until the state on disk includes `index`. The replica writes it within a second or so,
   * unless it has failed.
   */
  #flushed(index: number, deadline: number, signal: AbortSignal | undefined): Promise<void> {
    const { env, replica, state } = this.#options;
    return new Promise((resolve, reject) => {
      const stop = env.every(LOOK_MS, () => {
        let error: Error | null = null;
        if (signal?.aborted === true) error = signal.reason as Error;
        else if (this.#closed) error = nodeClosed();
        else if (replica.trust.refusal !== null) error = replica.trust.refusal;
        else if (replica.loading || state.flushed.index < index) {
          if (env.now() < deadline) return;
          error = new KvorumError('ERR_TIMEOUT', 'the state was not written to disk in time');
        }
        stop();
        if (error === null) resolve();
        else reject(error);
      });
    });
  }

  async #start(): Promise<Snapshot> {
    const { replica } = this.#options;
    const policy = replica.machine.access?.record.policy ?? null;
    const state = this.#reporting(verified(this.#options.state.openSnapshot()));
    this.#open.add(state);
    try {
      const { records } = await state.read(keyBeforeMeta(), 1);
      const record = records.find(({ key }) => isMetaKey(key));
      if (record === undefined)
        throw this.#report(new KvorumError('ERR_CORRUPT', 'the meta record of the state is missing'));
      const { featureLevel: clusterLevel, time, kv } = decodeMeta(record.value);
      const { featureLevel, ...saved } = atBackupLevel(state, record.value);
      const { index, term, sum } = saved.position;
      const header = {
        ...this.#options.cluster(),
        index,
        term,
        revision: kv.revision,
        time,
        featureLevel,
        clusterLevel,
        sum,
      };
      return {
        revision: kv.revision,
        file: snapshotFile(header, saved),
        content: async () => {
          // The content is only a part of the records, so the sum needs a pass of its own.
          for await (const _ of readSteps(state));
          return await contentOf(state, kv, policy);
        },
        close: () => this.#close(state),
      };
    } catch (error) {
      this.#close(state);
      throw error;
    }
  }

  /** Returns a snapshot whose damage marks this member, and is not only the error of its reader. */
  #reporting(state: StateSnapshot): StateSnapshot {
    const reporting: StateSnapshot = {
      position: state.position,
      read: (after, maxBytes) =>
        state.read(after, maxBytes).catch((error: unknown) => {
          throw this.#open.has(reporting) ? this.#report(error) : error;
        }),
      close: () => state.close(),
    };
    return reporting;
  }

  #report(error: unknown): unknown {
    if (KvorumError.is(error, 'ERR_CORRUPT')) this.#options.replica.damage.snapshotDamaged(error);
    return error;
  }

  #close(state: StateSnapshot): void {
    this.#open.delete(state);
    state.close();
  }

  /** Ends all exports: their readers notice that the file is incomplete. */
  close(): void {
    this.#closed = true;
    for (const state of this.#open) this.#close(state);
  }
}
