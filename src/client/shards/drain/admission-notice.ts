/**
 * AdmissionNotice tells senders, through a key on the instance's lease, which of its draining
 * shards admit requests.
 *
 * A sender cannot find that out by trying. A process that shuts down often has middleware that
 * responds with 503, and such a request must not be repeated, because its handler may have run.
 * Most drains end before any sender asks, so only a slow drain writes the key.
 */
import { isTransient } from '../../../base/retry.ts';
import { utf8 } from '../../../base/utf8.ts';
import { warn } from '../../../base/warning.ts';
import { KvorumError, messageOf } from '../../../errors.ts';
import type { ClientContext } from '../../client-context.ts';
import { servicePrefix } from '../../services/instance.ts';

/** Interval at which the notice is updated. Senders read it when a drain has lasted a second. */
const LOOK_MS = 250;

/**
 * Returns the key of the notice, whose value is a JSON list of shard numbers. The permission for a
 * space includes this key. It has one segment more than a registration, so it is no service.
 */
export function noticeKey(space: string, lease: string): string {
  return `${servicePrefix(`${space}.draining`)}${lease}/admitting`;
}

export interface NoticeOptions {
  readonly space: string;
  readonly lease: string;
  /** Returns the shards of the lease that are draining. */
  draining(): readonly { readonly number: number; readonly isAdmitting: boolean }[];
  isLeaseAlive(): boolean;
}

export class AdmissionNotice {
  readonly #context: ClientContext;
  readonly #options: NoticeOptions;
  /** Value of the key. Null until it is written, and empty while a write has an unknown outcome. */
  #stored: string | null = null;
  #isFollowing = false;
  #hasWarned = false;

  constructor(context: ClientContext, options: NoticeOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** Keeps the notice up to date until no shard drains. */
  follow(): void {
    if (this.#isFollowing) return;
    this.#isFollowing = true;
    this.#context.caller.environment.after(LOOK_MS, () => void this.#look(), true);
  }

  /** Never rejects. */
  async #look(): Promise<void> {
    if (!this.#options.isLeaseAlive()) return;
    const draining = this.#options.draining();
    const value = JSON.stringify(draining.filter(({ isAdmitting }) => isAdmitting).map(({ number }) => number));
    const isCurrent = value === this.#stored || (this.#stored === null && draining.length === 0);
    let looksAgain = !isCurrent || draining.length > 0;
    try {
      if (!isCurrent) await this.#write(value);
    } catch (error) {
      // After a refusal, only the next drain tries again.
      looksAgain = KvorumError.is(error) && isTransient(error);
      if (!looksAgain) this.#report(error);
    }
    this.#isFollowing = false;
    if (looksAgain) this.follow();
  }

  #report(error: unknown): void {
    const { space, lease } = this.#options;
    if (this.#hasWarned || !this.#options.isLeaseAlive() || KvorumError.is(error, 'ERR_LEASE_NOT_FOUND')) return;
    this.#hasWarned = true;
    warn(
      `shard space ${JSON.stringify(space)}: cannot write ${noticeKey(space, lease)}, so other instances do not ` +
        `know whether a draining shard admits requests: ${messageOf(error)}`,
    );
  }

  async #write(value: string): Promise<void> {
    const { space, lease } = this.#options;
    const put = { key: noticeKey(space, lease), value: utf8(value), contentType: 'application/json', lease };
    this.#stored = '';
    await this.#context.caller.run('idempotent', {}, (transport, attempt) => transport.put(put, attempt));
    this.#stored = value;
  }
}
