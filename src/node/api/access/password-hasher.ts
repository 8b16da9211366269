/**
 * PasswordHasher makes and checks scrypt hashes in the thread pool. It uses one thread at a time,
 * since the writes of the log need that pool, too.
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
/** Limit on waiting hashes. The last one waits for some seconds. */
export const MAX_WAITING_HASHES = 128;
const HASH = /^scrypt\$(\d\d?)\$(\d\d?)\$(\d\d?)\$([\w-]{22})\$([\w-]{43})$/u;

export class PasswordHasher {
  #last: Promise<unknown> = Promise.resolve();
  #waiting = 0;

  /** Rejects ERR_OVERLOADED, or with the reason of the signal. */
  async hash(password: string, signal?: AbortSignal): Promise<StoredPassword> {
    const salt = randomBytes(SALT_BYTES);
    const key = await this.#derive(password, salt, COST, signal);
    const fields = ['scrypt', COST.logN, COST.r, COST.p, salt.toString('base64url'), key.toString('base64url')];
    return { id: randomBytes(ID_BYTES).toString('hex'), hash: fields.join('$') };
  }

  /** Takes the same time without a stored password. Rejects as `hash`. */
  async verify(password: string, stored: StoredPassword | null, signal?: AbortSignal): Promise<boolean> {
    const fields = HASH.exec(stored?.hash ?? '');
    if (fields === null) {
      await this.hash(password, signal);
      return false;
    }
    const [, logN, r, p, salt = '', key = ''] = fields;
    const cost = { logN: Number(logN), r: Number(r), p: Number(p) };
    const derived = await this.#derive(password, Buffer.from(salt, 'base64url'), cost, signal);
    return timingSafeEqual(derived, Buffer.from(key, 'base64url'));
  }

  async #derive(password: string, salt: Buffer, cost: Cost, signal: AbortSignal | undefined): Promise<Buffer> {
    if (this.#waiting >= MAX_WAITING_HASHES) {
      throw new KvorumError('ERR_OVERLOADED', `${MAX_WAITING_HASHES} passwords wait for their check; retry later`);
    }
    const run = (): Promise<Buffer> => {
      signal?.throwIfAborted();
      return deriveKey(password, salt, cost);
    };
    // The caller of the previous hash handles its error.
    const derived = this.#last.then(run, run);
    this.#last = derived;
    this.#waiting++;
    try {
      return await derived;
    } finally {
      this.#waiting--;
    }
  }
}

function deriveKey(password: string, salt: Buffer, { logN, r, p }: Cost): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const options = { N: 2 ** logN, r, p, maxmem: MAX_MEMORY_BYTES };
    scrypt(password, salt, KEY_BYTES, options, (error, key) => (error === null ? resolve(key) : reject(error)));
  });
}
