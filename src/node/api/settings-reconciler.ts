/**
 * Proposes the store settings from this node's options when it becomes the leader.
 *
 * The limits on history and storage are part of the replicated state, the same on every member. The
 * options of a node are only its request, so give all members the same.
 */
import type { StoreSettings } from '../../kv/store.ts';
import { JOB_TIMEOUT_MS, type RequestHandler } from './request-handler.ts';

export class SettingsReconciler {
  readonly #calls: RequestHandler;
  readonly #wanted: Partial<StoreSettings>;
  readonly #failed: (error: unknown) => void;
  #proposing = false;
  #settledIn: number | null = null;

  constructor(calls: RequestHandler, wanted: Partial<StoreSettings>, failed: (error: unknown) => void) {
    this.#calls = calls;
    this.#wanted = wanted;
    this.#failed = failed;
  }

  /** Called periodically. `leaderTerm`: the term in which this node leads, null if it does not. */
  tick(leaderTerm: number | null): void {
    if (leaderTerm === null || leaderTerm === this.#settledIn || this.#proposing) return;
    const { settings } = this.#calls.machine.kv;
    const { keepRevisions = null, keepMs = null, quotaBytes = null } = this.#wanted;
    const settled =
      (keepRevisions ?? settings.keepRevisions) === settings.keepRevisions &&
      (keepMs ?? settings.keepMs) === settings.keepMs &&
      (quotaBytes ?? settings.quotaBytes) === settings.quotaBytes;
    if (settled) {
      this.#settledIn = leaderTerm;
      return;
    }
    this.#proposing = true;
    this.#calls
      .propose({ type: 'settings', keepRevisions, keepMs, quotaBytes }, { timeoutMs: JOB_TIMEOUT_MS })
      .catch(this.#failed)
      .finally(() => {
        this.#proposing = false;
      });
  }
}
