/** Lists the services with the numbers of their instances. */
import { retryCompacted } from '../../client/calls/listing.ts';
import { escapeSegment, instanceOf, SERVICES_END, SERVICES_PREFIX } from '../../client/services/instance.ts';
import type { InstanceStatus, ServiceInstance } from '../../client/services/instance.ts';
import { prefixEnd, textToKey } from '../../kv/keys.ts';
import type { KvEntry } from '../../kv/types.ts';
import { needRange, needRole } from '../../machine/access/needs.ts';
import type { Need } from '../../machine/access/policy.ts';
import { currentCaller } from '../../node/platform/caller.ts';
import type { NodeAccess } from '../../api/access.ts';
import type { CallOptions, KvorumNode } from '../../api/kvorum-node.ts';
import { pagesOf, storedOf } from '../routes/service-feed.ts';

export interface ServiceSummary {
  readonly name: string;
  /** Number of registered instances. */
  readonly instances: number;
  readonly passing: number;
  /** Number of instances by status. */
  readonly statuses: Readonly<Record<InstanceStatus, number>>;
  /** Number of instances with the status `warning` and the note `draining`. */
  readonly draining: number;
  /** Number of instances by version, the largest first. Instances without one do not count. */
  readonly versions: Readonly<Record<string, number>>;
}

export interface ServicePage {
  readonly revision: number;
  readonly services: readonly ServiceSummary[];
  /** Last service of the page if there are more. */
  readonly next: string | null;
}

/** Rarer versions are left out. */
const MAX_VERSIONS = 20;

class Count {
  readonly name: string;
  readonly #statuses = { passing: 0, warning: 0, critical: 0 };
  #draining = 0;
  readonly #versions = new Map<string, number>();

  constructor(name: string) {
    this.name = name;
  }

  add({ status, note, version }: ServiceInstance): void {
    this.#statuses[status]++;
    if (status === 'warning' && note === 'draining') this.#draining++;
    if (version !== null) this.#versions.set(version, (this.#versions.get(version) ?? 0) + 1);
  }

  get summary(): ServiceSummary {
    const { name } = this;
    const { passing, warning, critical } = this.#statuses;
    const versions = [...this.#versions].toSorted(([, left], [, right]) => right - left).slice(0, MAX_VERSIONS);
    return {
      name,
      instances: passing + warning + critical,
      passing,
      statuses: { ...this.#statuses },
      draining: this.#draining,
      versions: Object.fromEntries(versions),
    };
  }
}

/**
 * Permission for the list: the role `monitor`, since it has only names and numbers, or to read all
 * services.
 */
export function needsOfServices(access: NodeAccess | null): readonly Need[] {
  const start = textToKey(SERVICES_PREFIX);
  const read = [needRange('read', start, prefixEnd(start))];
  // An agent reads the instances at a member, and counts them itself.
  if (access === null) return read;
  const caller = currentCaller();
  return caller !== null && access.allows(caller, read) ? read : needRole('monitor');
}

export async function listServices(
  node: KvorumNode,
  after: string | null,
  limit: number,
  options: CallOptions & { readonly consistency?: 'linearizable' | 'stale' },
): Promise<ServicePage> {
  return retryCompacted(async () => {
    const counts: Count[] = [];
    let revision = 0;
    for await (const page of pagesOf(node, { ...options, start: servicesAfter(after), end: SERVICES_END })) {
      ({ revision } = page);
      for (const entry of page.entries) {
        const instance = instanceOf(storedOf(entry as KvEntry));
        if (instance === null) continue;
        // Instances of a service are consecutive.
        if (counts.at(-1)?.name !== instance.name) counts.push(new Count(instance.name));
        counts.at(-1)!.add(instance);
      }
      // One more service shows that all instances of the last one were counted.
      if (counts.length > limit) break;
    }
    const services = counts.slice(0, limit).map(({ summary }) => summary);
    return { revision, services, next: counts.length > limit ? services.at(-1)!.name : null };
  });
}

/** Returns the first possible key of the services after `name`, in the order of keys. */
function servicesAfter(name: string | null): string {
  // '0' is the character after '/'.
  return name === null ? SERVICES_PREFIX : `${SERVICES_PREFIX}${escapeSegment(name)}0`;
}
