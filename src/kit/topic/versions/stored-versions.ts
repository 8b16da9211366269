/** Versions of a service in the cluster: the key of each live instance, and the handler history. */
import { isDeepStrictEqual } from 'node:util';

import { json, missing, modRevision, put, type Client } from '../../../client/index.ts';
import type { ServiceKeys } from '../../keys.ts';
import type { RetryPolicy } from '../handler-options.ts';
import { EMPTY_HISTORY, type HandledTopics, type HandlerHistory } from './handler-history.ts';

/** Handlers that an instance runs for the owners of other shards. */
export interface HandlerOffer {
  readonly hasDatabase: boolean;
  readonly handlers: readonly (readonly [topic: string, event: string, policy: RetryPolicy])[];
}

/** Value of the key of an instance. It uses the lease of the instance. */
export interface InstanceEvents {
  readonly topics: HandledTopics;
  /**
   * The instance knows all lists up to this revision that have events which it does not handle.
   */
  readonly seen: number;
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
  change: (history: HandlerHistory) => HandlerHistory,
  signal?: AbortSignal,
): Promise<{ readonly history: HandlerHistory; readonly revision: number }> {
  const key = keys.handlerHistory;
  const typed = client.with(json<HandlerHistory>());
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
