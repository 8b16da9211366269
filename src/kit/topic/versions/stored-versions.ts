/** Versions of a service in the cluster: the key of each live instance, and the version history. */
import { isDeepStrictEqual } from 'node:util';

import { json, missing, modRevision, put, type Client } from '../../../client/index.ts';
import type { ServiceKeys } from '../../keys.ts';
import type { RetryPolicy } from '../handler-options.ts';
import { EMPTY_HISTORY, type HandledTopics, type VersionHistory } from './version-history.ts';

/** Handlers that an instance runs for the owners of other shards. */
export interface HandlerOffer {
  readonly hasDatabase: boolean;
  readonly handlers: readonly (readonly [topic: string, event: string, policy: RetryPolicy])[];
}

/** Value of the key of an instance. It uses the lease of the instance. */
export interface InstanceEvents {
  /**
   * Revision of the cluster when the first live instance of its version started. Earlier releases
   * order the versions by it.
   */
  readonly since: number;
  readonly topics: HandledTopics;
  /**
   * The instance knows all lists up to this revision that have events which it does not handle.
   */
  readonly seen: number;
  /** Id of the version. Absent in earlier releases, as is `offer`. */
  readonly version?: string;
  readonly offer?: HandlerOffer;
}

/** Returns the topics of an instance, from the value of its key. */
export function topicsOf(value: string): string[] {
  return (JSON.parse(value) as InstanceEvents).topics.map(([topic]) => topic);
}

/** Changes the history, and resolves with the new history and its revision. */
export async function changeHistory(
  client: Client,
  keys: ServiceKeys,
  change: (history: VersionHistory) => VersionHistory,
  signal?: AbortSignal,
): Promise<{ readonly history: VersionHistory; readonly revision: number }> {
  const key = keys.handlerHistory;
  const typed = client.with(json<VersionHistory>());
  // Each further turn follows the change of another instance.
  for (;;) {
    const entry = await typed.get(key, { signal });
    const before = entry?.value ?? EMPTY_HISTORY;
    const history = change(before);
    if (isDeepStrictEqual(history, before)) return { history, revision: entry?.modRevision ?? 0 };
    const guard = entry === null ? missing(key) : modRevision(key).is(entry.modRevision);
    const { succeeded, revision } = await typed.txn({ if: [guard], then: [put(key, history)] }, { signal });
    if (succeeded) return { history, revision };
  }
}
