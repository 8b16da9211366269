/**
 * The home cell has the settings. Each other cell has a copy of the values in use, so that an
 * instance can start during an outage of the home cell.
 */
import { pause } from '../../base/environment.ts';
import { put, type Shard } from '../../client/index.ts';
import type { Settings } from '../setting/settings.ts';
import type { KitContext, ServicePart, ShardWork } from '../types.ts';
import { firstShardOf } from './cell-place.ts';
import { ownedShard } from './cell-shard.ts';

/** Interval at which the values in memory are compared with the written copies. */
const COMPARE_MS = 1000;

/** Returns the copies in a cell, in the form of `Settings.copies`. */
export async function readSettingCopies({ client, keys }: KitContext): Promise<Map<string, string>> {
  const prefix = keys.settingCopies;
  const copies = new Map<string, string>();
  for await (const { key, value } of client.entries({ prefix })) copies.set(key.slice(prefix.length), value);
  return copies;
}

/** Writes the copies of one cell, on the owner of its first shard. */
export class SettingCopier implements ServicePart {
  readonly #context: KitContext;
  readonly #home: KitContext;
  readonly #settings: Settings;

  constructor(context: KitContext, home: KitContext, settings: Settings) {
    this.#context = context;
    this.#home = home;
    this.#settings = settings;
  }

  acquire(shard: Shard): Promise<ShardWork> {
    const end = new AbortController();
    const running = shard.number === firstShardOf(this.#context.cell) ? this.#run(shard, end.signal) : null;
    return Promise.resolve({
      stop: async () => {
        end.abort();
        await running;
      },
    });
  }

  async #run(shard: Shard, signal: AbortSignal): Promise<void> {
    const { client, environment, keys } = this.#context;
    const written = new Map<string, string>();
    let isReported = false;
    while (!signal.aborted) {
      try {
        for (const [name, json] of this.#settings.copies) {
          // An instance without the home cell may have older values than the copies.
          if (written.get(name) === json || this.#home.instance?.isAlive !== true) continue;
          await client.txn({ if: [ownedShard(shard)], then: [put(keys.settingCopies + name, json)] }, { signal });
          written.set(name, json);
        }
        isReported = false;
      } catch (error) {
        if (!signal.aborted && !isReported) this.#context.report(error, { part: 'copies of settings' });
        isReported = true;
      }
      await pause(environment, COMPARE_MS, signal);
    }
  }
}
