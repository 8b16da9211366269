/**
 * InstanceWait holds calls back while the registry has no instance of the receiver. After an outage
 * of the cluster, all instances replace their leases, and so leave the registry for a moment.
 */
import { sleep } from '../../base/environment.ts';
import type { ClientEnvironment, Picker } from '../../client/index.ts';

/** Longest wait. A running instance registers again well within this time. */
const MAX_WAIT_MS = 3000;
/** Interval at which a waiting call reads the picker, which has the instances in memory. */
const POLL_MS = 25;

export class InstanceWait {
  readonly #environment: ClientEnvironment;
  readonly #waitMs: number;
  /** Latest list without an instance. All calls share its deadline, and fail at once after it. */
  #absence: { readonly revision: number; readonly endsAt: number } | null = null;

  /** `timeoutMs`: time limit of an attempt. Half of it remains for the request. */
  constructor(environment: ClientEnvironment, timeoutMs: number) {
    this.#environment = environment;
    this.#waitMs = Math.min(MAX_WAIT_MS, timeoutMs / 2);
  }

  /** Resolves when the picker has a passing instance, or when the wait is over. */
  async wait(picker: Picker, signal: AbortSignal): Promise<void> {
    const { revision } = picker;
    if (this.#absence?.revision !== revision) {
      this.#absence = { revision, endsAt: this.#environment.now() + this.#waitMs };
    }
    const { endsAt } = this.#absence;
    while (picker.instances.length === 0 && this.#environment.now() < endsAt) {
      await sleep(this.#environment, POLL_MS, signal);
    }
  }
}
