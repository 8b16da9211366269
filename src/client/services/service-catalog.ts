/** Catalog of services, with the number of their instances. */
import { instanceOf } from './instance.ts';
import type { StoredInstance } from './instance.ts';
import { isPassing } from './instance-cache.ts';

/** A service in the list of all services, with the number of its instances. */
export interface ServiceSummary {
  readonly name: string;
  /** Number of registered instances. */
  readonly instances: number;
  readonly passing: number;
}

export class ServiceCatalog {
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
