/**
 * InstanceEntities has the queues and the cache for all entities of an instance.
 *
 * A program may call `entities()` twice for the same data, even once in each request. With a cache
 * for each call, a read would miss the last update. So a value has one name in the instance.
 * Nothing tells which table a `load` reads, so all rows with the same id share their name.
 */
import { checkFunction, invalidOption, KvorumError } from '../../errors.ts';
import { checkType, runOptions } from '../calls/run-options.ts';
import { CALL, checkNames } from '../calls/unknown-options.ts';
import type { ClientContext } from '../client-context.ts';
import { json, schemaCodec, type Codec } from '../codec.ts';
import type { Ownership } from '../shards/ownership.ts';
import type { ValuePlace } from './change.ts';
import { ChangeQueues, copyOf, type ChangeRequest } from './change-queues.ts';
import type { Entities, EntityOptions } from './entity-types.ts';
import { KeyPlace, updateSettings } from './key-place.ts';
import { RowPlace } from './row-place.ts';
import { ValueCache } from './value-cache.ts';

type Limits = Pick<ChangeRequest, 'timeoutMs' | 'signal' | 'replace'>;

/** Runs `call` at the owner of `id`, as `ShardInstance.run` does. */
type RunAtOwner = (id: string, call: (shard: Ownership) => Promise<unknown>, limits: Limits) => Promise<unknown>;

export class InstanceEntities {
  readonly #context: ClientContext;
  readonly #run: RunAtOwner;
  readonly #queues: ChangeQueues;
  readonly #cache: ValueCache;

  constructor(context: ClientContext, run: RunAtOwner) {
    this.#context = context;
    this.#run = run;
    this.#queues = new ChangeQueues(context.caller.environment);
    this.#cache = new ValueCache();
  }

  /** Throws ERR_INVALID_ARGUMENT. */
  open<T>(options: EntityOptions<T>): Entities<T> {
    checkOptions(options);
    const context = this.#context;
    const codec: Codec<unknown, never> = options.schema === undefined ? json() : schemaCodec(options.schema);
    const isSoleWriter = options.soleWriter === true;
    const call = (id: string, change: ChangeRequest['change'], limits: Limits): Promise<unknown> =>
      this.#run(
        checkId(id),
        (shard) => {
          const isKey = 'prefix' in options;
          const key = isKey ? options.prefix + id : id;
          const name = `${shard.number} ${shard.token} ${isKey ? 'key' : 'row'} ${key}`;
          const stored: ValuePlace = isKey
            ? new KeyPlace(context, key, shard)
            : new RowPlace(context.caller.environment, options, codec, id, shard);
          return this.#serve(name, shard, isSoleWriter, {
            key,
            codec,
            change,
            place: this.#cache.before(stored, name, shard, isSoleWriter),
            ...limits,
          });
        },
        limits,
      );
    return {
      async get(id, given = {}) {
        checkNames('get', given, CALL);
        const { timeoutMs = context.caller.options.timeoutMs, signal } = runOptions(given);
        return (await call(id, null, { timeoutMs, signal })) as never;
      },
      async update(id, change, given = {}) {
        checkNames('update', given, { ...CALL, replace: 1 });
        return (await call(id, change, updateSettings(context, change, given))) as never;
      },
    };
  }

  async #serve(name: string, shard: Ownership, isSoleWriter: boolean, request: ChangeRequest): Promise<unknown> {
    const cached = isSoleWriter && request.change === null ? this.#cache.get(name, request.place) : undefined;
    try {
      const value = await (cached ? copyOf(request.codec, cached.bytes, request.key) : this.#queues.run(name, request));
      // A read may have waited while the next owner has written.
      if (request.change === null) shard.guard();
      return value;
    } catch (error) {
      // An operator may repair a value that cannot be read, and a write may end after its caller.
      const isSuspect = KvorumError.is(error) && (error.code === 'ERR_INVALID_ARGUMENT' || error.outcome === 'unknown');
      if (isSuspect) this.#cache.delete(name);
      throw error;
    }
  }
}

/** Throws ERR_BAD_KEY. Otherwise all requests that lack their id would share the id "undefined". */
export function checkId(id: unknown): string {
  if (typeof id === 'string' && id !== '' && id.isWellFormed()) return id;
  const given = typeof id === 'string' ? JSON.stringify(id.slice(0, 40)) : id === null ? 'null' : typeof id;
  throw new KvorumError('ERR_BAD_KEY', `the key must be a valid string that is not empty, not ${given}`);
}

function checkOptions(options: unknown): void {
  const given = Object(options) as Readonly<Record<string, unknown>>;
  const { prefix, db, load, save, schema, soleWriter } = given;
  if ('prefix' in given ? typeof prefix !== 'string' || db !== undefined : !db) {
    throw invalidOption('options', "must be { prefix: 'orders/' } or { db, load, save }");
  }
  checkNames('entities', given, { schema: 1, soleWriter: 1, ...(db ? { db: 1, load: 1, save: 1 } : { prefix: 1 }) });
  checkType('soleWriter', soleWriter ?? false, 'boolean');
  if (db !== undefined) for (const [name, value] of Object.entries({ load, save })) checkFunction(name, value);
  if (schema !== undefined && !('~standard' in Object(schema))) {
    throw invalidOption('schema', 'must be a Standard Schema, such as z.object({ … })');
  }
}
