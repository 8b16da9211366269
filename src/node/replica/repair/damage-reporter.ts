/** DamageReporter turns the damage that reads and starts find into the mark of the member. */
import { KvorumError } from '../../../errors.ts';
import type { ByteKey } from '../../../kv/types.ts';
import { decodeCommand } from '../../../machine/command.ts';
import type { Machine } from '../../../machine/machine.ts';
import { claimedOwner, nameOfRecord } from '../../../machine/record-name.ts';
import { valueReadsOf } from '../../../machine/value-reads.ts';
import { RecordDamage } from '../../../storage/record.ts';
import { isShortage } from '../../../storage/shortage.ts';
import type { ReplicaStore } from '../../../storage/types.ts';
import { emptyMachine, loadMachine, type LoadOptions } from '../load-machine.ts';
import type { ReplicaOptions } from '../replica-options.ts';
import type { StateTrust } from './state-trust.ts';
import { describeDamage } from './verified-snapshot.ts';

export class DamageReporter {
  /**
   * Returns the machine whose reads count; null while a snapshot replaces it. An older machine
   * misses records for a good reason: the state under it has changed.
   */
  current: () => Machine | null = () => null;
  readonly #store: ReplicaStore;
  readonly #trust: StateTrust;
  readonly #options: LoadOptions;
  #lastError: Error | null = null;

  constructor({ store, trust, name, heapBytes, warn, slicing }: ReplicaOptions) {
    this.#store = store;
    this.#trust = trust;
    this.#options = { name, heapBytes, warn, stepWork: slicing?.stepWork };
  }

  /** Loads a machine that reports to this object. */
  load(options: Pick<LoadOptions, 'turn' | 'isLenient'> = {}): Promise<Machine> {
    return loadMachine(this.#store, {
      ...this.#options,
      ...options,
      damaged: (machine, key, error, owner) => {
        if (machine === this.current()) this.#recordDamaged(key, error, owner);
      },
    });
  }

  /** Loads the machine at a start. If the state is damaged, marks it, and loads what is usable. */
  async loadAtStart(): Promise<Machine> {
    let damage: KvorumError;
    try {
      return await this.load();
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_CORRUPT')) throw error;
      damage = error;
    }
    const machine = await this.#loadLeniently();
    if (machine === null) this.#trust.lost(describeDamage(damage));
    else this.#trust.damaged(describeDamage(damage));
    return machine ?? emptyMachine(this.#store);
  }

  /** Returns null unless the sum proves that only values are damaged. */
  async #loadLeniently(): Promise<Machine | null> {
    if (this.#store.state.flushed.sum === undefined) return null;
    try {
      return await this.load({ isLenient: true });
    } catch (error) {
      // Unverified bytes can fail in any way, even look like a later format. The first error stays.
      if (isShortage(error)) throw error;
      return null;
    }
  }

  /** True if a machine has reported this error, so that it is about a record of the state. */
  isReported(error: unknown): error is Error {
    return error !== null && error === this.#lastError;
  }

  /**
   * Returns ERR_CORRUPT if a command would read a damaged value. A degraded leader could not finish
   * its entry, and has no donor. A write that only overwrites the value is welcome.
   */
  refusalOf(command: Uint8Array): KvorumError | null {
    try {
      for (const read of valueReadsOf(decodeCommand(command).operation)) this.current()?.kv.verifyValues(read);
      return null;
    } catch (error) {
      if (KvorumError.is(error, 'ERR_CORRUPT') || isShortage(error)) return error as KvorumError;
      throw error;
    }
  }

  /** Runs an action that opens a snapshot. Damage marks the member, and does not stop it. */
  opening(action: () => void): void {
    try {
      action();
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_CORRUPT')) throw error;
      this.snapshotDamaged(error);
    }
  }

  /** Takes an ERR_CORRUPT from a snapshot of the state. */
  snapshotDamaged(error: Error): void {
    if (!(error instanceof RecordDamage) || error.record.isBefore === true)
      return this.#trust.damaged(describeDamage(error));
    const { key, value } = error.record;
    this.#recordDamaged(key, error, claimedOwner(key, value));
  }

  #recordDamaged(key: Uint8Array, error: Error, owner: ByteKey | undefined): void {
    this.#lastError = error;
    if (this.#trust.mark !== null) return;
    const name = nameOfRecord(
      key,
      owner ?? (error instanceof RecordDamage ? claimedOwner(key, error.record.value) : undefined),
    );
    this.#trust.damaged(`${error.message} (${name})`);
    const mark = this.#trust.mark!;
    // LevelDB does not say in which file it has found a record.
    void this.#store.state.locateDamage(key).then((place) => {
      if (place !== null) this.#trust.locate(mark, `${place} (${name})`);
    });
  }
}
