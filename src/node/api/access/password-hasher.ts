/**
 * PasswordHasher makes and checks scrypt hashes in the thread pool. It uses one thread at a time,
 * since the writes of the log need that pool, too. Addresses take turns, so that a flood from one
 * address delays the logins of another by one hash each.
 *
 * etcd's Go client logs in for each stream. So the hasher remembers a quick digest of each password
 * that has matched. It compares the digest only in the caller's turn, and each wrong password then
 * costs a whole hash. So guessing is no faster than without the digest.
 *
 *     scrypt$<log2 N>$<r>$<p>$<salt, base64url>$<key, base64url>
 */
import { randomBytes, scrypt, timingSafeEqual } from 'node:crypto';
import { KvorumError } from '../../../errors.ts';
import type { StoredPassword } from '../../../machine/access/password-tokens.ts';

interface Cost {
  readonly logN: number;
  readonly r: number;
  readonly p: number;
}

/** 32 MiB, and about the time of the bcrypt of etcd. Each command of `etcdctl` logs in. */
const COST: Cost = { logN: 15, r: 8, p: 1 };
const MAX_MEMORY_BYTES = 256 * 1024 * 1024;
const SALT_BYTES = 16;
const KEY_BYTES = 32;
const ID_BYTES = 8;
/** Cost of a remembered digest. */
const QUICK: Cost = { logN: 1, r: 1, p: 1 };
const MAX_REMEMBERED = 10_000;
/** Limit on waiting passwords. It is above the logins that the HTTP server admits. */
export const MAX_WAITING_HASHES = 5000;
const HASH = /^scrypt\$(\d\d?)\$(\d\d?)\$(\d\d?)\$([\w-]{22})\$([\w-]{43})$/u;

export interface HashOptions {
  /** Address of the caller. */
  readonly from?: string | undefined;
  readonly signal?: AbortSignal | undefined;
}

export class PasswordHasher {
  /** Waiting tasks by address, in the order of the next turns. */
  readonly #queues = new Map<string, (() => Promise<void>)[]>();
  #waiting = 0;
  /** Stored hash → quick digest of its password. */
  readonly #remembered = new Map<string, Buffer>();
  readonly #quickSalt = randomBytes(SALT_BYTES);

  /** Rejects ERR_OVERLOADED, or with the reason of the signal. */
  async hash(password: string, options: HashOptions = {}): Promise<StoredPassword> {
    const salt = randomBytes(SALT_BYTES);
    const key = await this.#inTurn(options, () => deriveKey(password, salt, COST));
    const fields = ['scrypt', COST.logN, COST.r, COST.p, salt.toString('base64url'), key.toString('base64url')];
    return { id: randomBytes(ID_BYTES).toString('hex'), hash: fields.join('$') };
  }

  /** Without a stored password, takes the time of a wrong one. Rejects as `hash`. */
  verify(password: string, stored: StoredPassword | null, options: HashOptions = {}): Promise<boolean> {
    return this.#inTurn(options, async () => {
      const hash = stored?.hash ?? '';
      const digest = await deriveKey(password, this.#quickSalt, QUICK);
      const remembered = this.#remembered.get(hash);
      if (remembered !== undefined && timingSafeEqual(digest, remembered)) return true;
      if (!(await matches(password, hash))) return false;
      if (this.#remembered.size >= MAX_REMEMBERED) this.#remembered.clear();
      this.#remembered.set(hash, digest);
      return true;
    });
  }

  #inTurn<T>({ from = '', signal }: HashOptions, task: () => Promise<T>): Promise<T> {
    if (this.#waiting >= MAX_WAITING_HASHES) {
      const message = `${MAX_WAITING_HASHES} passwords wait for their check; retry later`;
      return Promise.reject(new KvorumError('ERR_OVERLOADED', message));
    }
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const queue = this.#queues.getOrInsert(from, []);
    queue.push(async () => (signal?.aborted === true ? reject(signal.reason) : await task().then(resolve, reject)));
    if (this.#waiting++ === 0) void this.#work();
    return promise;
  }

  /** Never rejects. */
  async #work(): Promise<void> {
    // The iteration reaches each address that is appended meanwhile.
    for (const [from, queue] of this.#queues) {
      await queue.shift()!();
      this.#waiting--;
      this.#queues.delete(from);
      if (queue.length > 0) this.#queues.set(from, queue);
    }
  }
}

/** Takes the usual time for a text that is no hash. */
async function matches(password: string, hash: string): Promise<boolean> {
  const fields = HASH.exec(hash);
  if (fields === null) {
    await deriveKey(password, randomBytes(SALT_BYTES), COST);
    return false;
  }
  const [, logN, r, p, salt = '', key = ''] = fields;
  const cost = { logN: Number(logN), r: Number(r), p: Number(p) };
  const derived = await deriveKey(password, Buffer.from(salt, 'base64url'), cost);
  return timingSafeEqual(derived, Buffer.from(key, 'base64url'));
}

function deriveKey(password: string, salt: Buffer, { logN, r, p }: Cost): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const options = { N: 2 ** logN, r, p, maxmem: MAX_MEMORY_BYTES };
    scrypt(password, salt, KEY_BYTES, options, (error, key) => (error === null ? resolve(key) : reject(error)));
  });
}
