/** Reads and watches the instances of a service, and lists the services. */
import type { Duration } from '../../base/duration-option.ts';
import type { Consistency, RawEntry, RawKeyEntry } from '../transport/api.ts';
import { textOfByteKey } from '../bytes.ts';
import type { RunOptions } from '../calls/caller.ts';
import { bytes } from '../codec.ts';
import type { ClientContext } from '../client-context.ts';
import { retryCompacted, listPages } from '../calls/listing.ts';
import { openWatch } from '../watch.ts';
import { ServiceCatalog } from './service-catalog.ts';
import type { ServiceSummary } from './service-catalog.ts';
import { checkName, SERVICES_END, servicePrefix, SERVICES_PREFIX } from './instance.ts';
import type { StoredInstance } from './instance.ts';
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

/** Lists the services that have at least one instance, ordered by key. */
export async function listServices(
  context: ClientContext,
  run: RunOptions,
  consistency?: Consistency,
): Promise<readonly ServiceSummary[]> {
  return retryCompacted(async () => {
    const catalog = new ServiceCatalog();
    for await (const { entries } of listPages(
      context,
      { start: SERVICES_PREFIX, end: SERVICES_END },
      run,
      consistency,
    )) {
      for (const entry of entries) catalog.count(storedOf(entry));
    }
    return catalog.services;
  });
}

/**
 * Converts an entry. A key that is not UTF-8 belongs to no instance, and becomes '', which belongs
 * to none either.
 */
export function storedOf(raw: RawEntry | RawKeyEntry): StoredInstance {
  return { ...(raw as RawEntry), key: textOfByteKey(raw.key) ?? '' };
}
