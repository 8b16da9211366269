/** FailureRecord is the entry by which an instance tells its peers and operators that it fails. */
import { FAILING_SUFFIX, failingInstances, type FailingInstance } from '../../api/shard-failures.ts';
import { clipNote, type Registration } from '../services/registration.ts';
import type { Services } from '../services/services.ts';

export class FailureRecord {
  readonly #services: Services;
  readonly #name: string;
  readonly #signal: AbortSignal;
  #stored: { readonly registration: Registration; readonly cause: string } | null = null;

  /** `signal` ends the calls. */
  constructor(services: Services, space: string, signal: AbortSignal) {
    this.#services = services;
    this.#name = space + FAILING_SUFFIX;
    this.#signal = signal;
  }

  /** Stores the record, unless it is stored. One call at a time. */
  async set({ name, lease, state, cause, reason }: FailingInstance): Promise<void> {
    const stored = this.#stored;
    if (stored?.registration.instance !== lease || stored.cause !== cause || stored.registration.signal.aborted) {
      const registration = await this.#services.register(this.#name, {
        instance: lease,
        address: '-',
        node: null,
        metadata: { name, cause },
        signal: this.#signal,
      });
      this.#stored = { registration, cause };
      await stored?.registration.close();
    }
    await this.#stored!.registration.report(state === 'withdrawn' ? 'critical' : 'warning', clipNote(reason));
  }

  /** Reads the records of all instances of the space that fail. */
  async readAll(): Promise<readonly FailingInstance[]> {
    const { instances } = await this.#services.list(this.#name, { signal: this.#signal });
    return failingInstances(instances);
  }

  async remove(): Promise<void> {
    const stored = this.#stored;
    this.#stored = null;
    await stored?.registration.close();
  }
}
