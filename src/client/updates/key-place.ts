/** A key of the cluster as the place of a value, and `client.update`. */
import { txnUploadMs } from '../../api/call-timing.ts';
import { isTransient } from '../../base/retry.ts';
import { checkFunction, invalidOption, KvorumError } from '../../errors.ts';
import { byteKeyOf, byteKeyOfText, bytesOfByteKey, textOfByteKey } from '../bytes.ts';
import type { RunOptions } from '../calls/open-call.ts';
import { checkType, runOptions } from '../calls/run-options.ts';
import type { ClientContext } from '../client-context.ts';
import type { CallOptions } from '../options.ts';
import type { Shard } from '../shards/shard.ts';
import { enclosingTransaction } from '../transactions/enclosing-transaction.ts';
import type { Key, RawEntry, TxnRequest, TxnRequestStep } from '../transport/api.ts';
import { modRevision, owned } from '../txn.ts';
import type { Changes, NextValue, StoredValue, UpdateOptions, ValuePlace, WriteResult } from './change.ts';
import { ChangeQueues, type ChangeRequest } from './change-queues.ts';

/** Queues of each client. Its scopes and codecs share them. */
const clientQueues = new WeakMap<ClientContext, ChangeQueues>();

/** Implements `Client.update`. */
export function updateKey(
  { root, scope }: ClientContext,
  given: Key,
  { codec, change }: Pick<ChangeRequest, 'codec' | 'change'>,
  options: CallOptions & UpdateOptions,
): Promise<unknown> {
  const settings = updateSettings(root, change, options);
  const queues = clientQueues.getOrInsertComputed(root, () => new ChangeQueues(root.caller.environment));
  const name = byteKeyOfText(scope) + (typeof given === 'string' ? byteKeyOfText(given) : byteKeyOf(given));
  const key = textOfByteKey(name);
  const place = new KeyPlace(root, key ?? bytesOfByteKey(name), null);
  return queues.run(name, { key: key ?? name, place, codec, change, ...settings });
}

/** Checks the arguments of an update. Throws ERR_INVALID_ARGUMENT. */
export function updateSettings(
  context: ClientContext,
  change: unknown,
  options: CallOptions & UpdateOptions,
): Pick<ChangeRequest, 'timeoutMs' | 'signal' | 'replace'> {
  enclosingTransaction.refuseWrite?.();
  checkFunction('change', change);
  const { timeoutMs = context.caller.options.timeoutMs, signal, once } = runOptions(options);
  // Ignoring the key would let a repeated request take effect twice.
  if (once) throw invalidOption('once', 'cannot be given to update(): keep the idempotency key in the value');
  const replace = options.replace ?? undefined;
  checkType('replace', replace ?? false, 'boolean');
  return { timeoutMs, signal, replace };
}

export class KeyPlace implements ValuePlace {
  readonly store: ClientContext;
  readonly #key: Key;
  readonly #shard: Shard | null;

  /** With a `shard`, only its owner can write. */
  constructor(context: ClientContext, key: Key, shard: Shard | null) {
    this.store = context;
    this.#key = key;
    this.#shard = shard;
  }

  read(timeoutMs: number): Promise<StoredValue> {
    return this.#read({ timeoutMs });
  }

  /** The commit checks the value, so a local read will do, without a round trip to the leader. */
  async write(changes: Changes, guess: StoredValue | null): Promise<WriteResult> {
    const before = guess ?? (await this.#read({ timeoutMs: changes.timeoutMs(), minRevision: 0 }));
    const next = await changes.apply(before);
    if (next === undefined) return { conflict: before };
    try {
      return await this.#replace(before, next, changes.timeoutMs());
    } catch (error) {
      if (!KvorumError.is(error) || error.outcome !== 'none' || isTransient(error)) throw error;
      // A refusal checks no condition, so it may be due to an old value.
      const current = await this.read(changes.timeoutMs());
      if (current.revision !== before.revision) return { conflict: current };
      if (error.code === 'ERR_TOO_LARGE') return { refusal: error };
      throw error;
    }
  }

  async #read(options: RunOptions): Promise<StoredValue> {
    const { entry } = await this.store.caller.run('read', options, (transport, attempt) =>
      transport.get({ key: this.#key }, attempt),
    );
    return storedOf(entry);
  }

  /** If `next` is null, this only confirms that `before` is still stored. */
  async #replace(before: StoredValue, next: NextValue | null, timeoutMs: number): Promise<WriteResult> {
    const [key, shard] = [this.#key, this.#shard];
    const guards = [modRevision(key).is(before.revision!), ...(shard === null ? [] : [owned(shard)])];
    const request: TxnRequest = {
      if: guards,
      then: next === null ? [] : [stepOf(key, next)],
      else: [{ get: { key } }],
    };
    const { succeeded, revision, responses } = await this.store.caller.run(
      'write',
      { timeoutMs, extraMs: txnUploadMs(request) },
      (transport, attempt) => transport.txn(request, attempt),
    );
    if (succeeded && next === null) return { confirmed: before };
    if (succeeded) return { written: { ...next!, revision: next!.bytes === null ? 0 : revision } };
    const conflict = storedOf((responses[0] as { readonly get: RawEntry | null }).get);
    if (shard === null || conflict.revision !== before.revision) return { conflict };
    throw new KvorumError(
      'ERR_SHARD_LOST',
      `shard ${shard.number} of ${JSON.stringify(shard.space)} was taken by the cluster`,
    );
  }
}

function stepOf(key: Key, { bytes, contentType, lease }: NextValue): TxnRequestStep {
  return bytes === null ? { delete: { key } } : { put: { key, value: bytes, contentType, lease: lease ?? undefined } };
}

function storedOf(entry: RawEntry | null): StoredValue {
  if (entry === null) return { bytes: null, revision: 0 };
  // A view would keep the whole answer in memory.
  return { bytes: new Uint8Array(entry.value), revision: entry.modRevision, lease: entry.lease };
}
