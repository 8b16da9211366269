/** Rows of the user's database as the place of a value, behind the fence of their shard. */
import { KvorumError, messageOf } from '../../errors.ts';
import { encoded, json } from '../codec.ts';
import { withFence } from '../fence/with-fence.ts';
import type { Ownership } from '../shards/ownership.ts';
import type { NextValue, StoredValue, ValuePlace, WriteResult } from './change.ts';
import type { EntitiesInDatabase } from './entity-types.ts';

const JSON_CODEC = json();

export class RowPlace implements ValuePlace {
  readonly store: EntitiesInDatabase<unknown, unknown>;
  readonly #id: string;
  readonly #shard: Ownership;

  constructor(table: EntitiesInDatabase<unknown, unknown>, id: string, shard: Ownership) {
    this.store = table;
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
    return await withFence(this.store.db as never, this.#shard, work);
  }
}
