/** Catalog of services, with the number of their instances. */
import type { RunOptions } from '../calls/open-call.ts';
import { listPages, retryCompacted } from '../calls/listing.ts';
import type { ClientContext } from '../client-context.ts';
import type { Consistency } from '../transport/api.ts';
import { storedOf } from './instance-list.ts';
import { instanceOf, SERVICES_END, SERVICES_PREFIX, type StoredInstance } from './instance.ts';
import { isPassing } from './instance-cache.ts';

/** A service in the list of all services, with the number of its instances. */
export interface ServiceSummary {
  readonly name: string;
  /** Number of registered instances. */
  readonly instances: number;
  readonly passing: number;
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

class ServiceCatalog {
  readonly #services: { name: string; instances: number; passing: number }[] = [];

  /**
   * Counts an instance. Entries must come in the order of their keys, so that all instances of a
   * service are consecutive.
   */
  count(entry: StoredInstance): void {
    const instance = instanceOf(entry);
    if (instance === null) return;
    let last = this.#services.at(-1);
    if (last?.name !== instance.name) {
      last = { name: instance.name, instances: 0, passing: 0 };
      this.#services.push(last);
    }
    last.instances++;
    if (isPassing(instance)) last.passing++;
  }

  get services(): readonly ServiceSummary[] {
    return this.#services;
  }
}
