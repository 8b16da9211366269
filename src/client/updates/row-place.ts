/** Rows of the user's database as the place of a value, behind the fence of their shard. */
import type { ClientEnvironment } from '../../base/environment.ts';
import { KvorumError, messageOf } from '../../errors.ts';
import { encoded, json } from '../codec.ts';
import { withFence } from '../fence/with-fence.ts';
import type { Ownership } from '../shards/ownership.ts';
import type { NextValue, StoredValue, ValuePlace, WriteResult } from './change.ts';
import type { EntitiesInDatabase } from './entity-types.ts';

const JSON_CODEC = json();
/** A connection that a failover has left silent would block its id until TCP gives up. */
const SILENCE_MS = 30_000;

export class RowPlace implements ValuePlace {
  readonly store: EntitiesInDatabase<unknown, unknown>;
  readonly #environment: ClientEnvironment;
  readonly #id: string;
  readonly #shard: Ownership;

  constructor(
    environment: ClientEnvironment,
    table: EntitiesInDatabase<unknown, unknown>,
    id: string,
    shard: Ownership,
  ) {
    this.store = table;
    this.#environment = environment;
    this.#id = id;
    this.#shard = shard;
  }

  async read(): Promise<StoredValue> {
    const value = (await this.#fenced((connection) => this.store.load(connection, this.#id))) ?? null;
    return { bytes: value === null ? null : ((await encoded(JSON_CODEC, value)) as Uint8Array) };
  }

  async write(before: StoredValue, next: NextValue | null): Promise<WriteResult> {
    let hasBegun = false;
    try {
      await this.#fenced((connection) => {
        hasBegun = next !== null;
        return next && this.store.save(connection, this.#id, next.bytes && JSON_CODEC.decode(next.bytes));
      });
      return { written: next ?? before };
    } catch (error) {
      if (!hasBegun || KvorumError.is(error, 'ERR_SHARD_LOST')) throw error;
      // `withFence` distrusts the shard after each commit whose outcome it does not know.
      if (!this.#shard.isDistrusted) return { refusal: error };
      const message = `the database may have stored ${JSON.stringify(this.#id)}: ${messageOf(error)}`;
      throw new KvorumError('ERR_UNAVAILABLE', message, { outcome: 'unknown', cause: error });
    }
  }

  async #fenced(work: (connection: unknown) => unknown): Promise<unknown> {
    // A commit without an answer may still be under way. Only a new claim waits for it.
    if (this.#shard.isDistrusted) {
      throw new KvorumError(
        'ERR_SHARD_LOST',
        `shard ${this.#shard.number} is being loaded anew after a failure of the database`,
      );
    }
    const silence = Promise.withResolvers<never>();
    const cancel = this.#environment.after(SILENCE_MS, () => {
      this.#shard.distrust();
      this.#shard.release();
      const message = `the database has not answered for ${JSON.stringify(this.#id)} within ${SILENCE_MS} ms`;
      silence.reject(new KvorumError('ERR_TIMEOUT', message, { outcome: 'unknown' }));
    });
    return await Promise.race([withFence(this.store.db as never, this.#shard, work), silence.promise]).finally(cancel);
  }
}
