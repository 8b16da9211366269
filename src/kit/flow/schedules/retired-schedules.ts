/**
 * RetiredSchedules deletes the notes of schedules that the service no longer declares. Otherwise a
 * nightly job that is switched on again after a month would run at once, as after an outage.
 *
 * One look does not show that a schedule is off: a standby declares no flows, a flow may be
 * declared after the start, and a rolling deploy has instances without it. So only an instance
 * with flows decides, and only after its shards have stayed with it for a while.
 */
import { del, type Shard } from '../../../client/index.ts';
import { keepTrying } from '../../keep-trying.ts';
import type { KitContext } from '../../types.ts';
import { writeOwned } from '../shard/owned-writes.ts';

/** Time without a new shard after which a deploy is over. A shorter pause is like an outage. */
const SETTLED_MS = 600_000;

export class RetiredSchedules {
  readonly #context: KitContext;
  readonly #retiredShard: (flow: string) => Shard | undefined;
  #cancel = (): void => undefined;

  /** `retiredShard` returns the shard of a flow if this instance may delete its note. */
  constructor(context: KitContext, retiredShard: (flow: string) => Shard | undefined) {
    this.#context = context;
    this.#retiredShard = retiredShard;
  }

  /** The instance has got a shard. */
  lookLater(): void {
    this.#cancel();
    this.#cancel = this.#context.environment.after(SETTLED_MS, () => this.#look(), true);
  }

  stop(): void {
    this.#cancel();
  }

  #look(): void {
    const context = this.#context;
    const stop = new AbortController();
    const { signal } = stop;
    this.#cancel = () => stop.abort();
    void keepTrying(context, { part: 'schedules', signal }, async () => {
      const prefix = context.keys.schedules;
      for await (const { key } of context.client.entries({ prefix, signal })) {
        const shard = signal.aborted ? undefined : this.#retiredShard(decodeURIComponent(key.slice(prefix.length)));
        if (shard !== undefined) await writeOwned(context, shard, () => [del(key)]);
      }
      return true;
    });
  }
}
