/** Reads and watches the instances of a service. */
import type { Duration } from '../../base/duration-option.ts';
import type { Consistency, RawEntry, RawKeyEntry } from '../transport/api.ts';
import { textOfByteKey } from '../bytes.ts';
import type { RunOptions } from '../calls/open-call.ts';
import { bytes } from '../codec.ts';
import type { ClientContext } from '../client-context.ts';
import { retryCompacted, listPages } from '../calls/listing.ts';
import { openWatch } from '../watch.ts';
import { checkName, servicePrefix, type StoredInstance } from './instance.ts';
import { InstanceCache } from './instance-cache.ts';

/** Reads all instances of a service. Rejects with ERR_TOO_LARGE if there are more than 10,000. */
export async function listInstances(
  context: ClientContext,
  name: string,
  run: RunOptions,
  consistency?: Consistency,
): Promise<InstanceCache> {
  checkName('name', name);
  return retryCompacted(async () => {
    const cache = new InstanceCache(name);
    for await (const page of listPages(context, { prefix: servicePrefix(name) }, run, consistency)) {
      cache.add(page.revision, page.entries.map(storedOf));
    }
    return cache;
  });
}

/**
 * Yields the instances of a service, and again after each change, until `ended` aborts. The first
 * list must arrive within the timeout of a call.
 */
export async function* watchInstances(
  context: ClientContext,
  name: string,
  ended: AbortSignal,
  idleTimeout?: Duration,
): AsyncGenerator<InstanceCache, undefined> {
  const cache = await listInstances(context, name, { signal: ended });
  yield cache;
  const watch = openWatch(context, bytes, {
    prefix: servicePrefix(name),
    from: cache.revision + 1,
    resync: true,
    signal: ended,
    ...(idleTimeout !== undefined && { idleTimeout }),
  });
  for await (const batch of watch) {
    if (batch.resync) cache.reset(batch.revision, batch.entries);
    else cache.apply(batch.revision, batch.events);
    yield cache;
  }
  return undefined;
}

/**
 * Converts an entry. A key that is not UTF-8 belongs to no instance, and becomes '', which belongs
 * to none either.
 */
export function storedOf(raw: RawEntry | RawKeyEntry): StoredInstance {
  return { ...(raw as RawEntry), key: textOfByteKey(raw.key) ?? '' };
}
