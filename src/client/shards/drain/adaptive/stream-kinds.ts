/**
 * StreamKinds tells whether the event streams of a service are answers or subscriptions.
 *
 * A drain must wait for an answer of two seconds. But waiting for a subscription, which never ends,
 * only delays the handoff. A young stream does not show its kind, so the earlier streams with the
 * same method decide. Without any, the method does: `EventSource` and WebSocket subscribe with GET.
 */

/** Age from which a stream counts as a subscription, even if it is not that of a GET. */
const MAX_ANSWER_MS = 60_000;

/** Returns the age up to which a stream may be an answer. */
export function maxStreamAgeMs(method: string, drainTimeoutMs: number): number {
  return method === 'GET' ? drainTimeoutMs : Math.max(MAX_ANSWER_MS, drainTimeoutMs);
}

export class StreamKinds {
  /** By method: whether a handler has ever ended a young stream. */
  readonly #hasAnswers = new Map<string, boolean>();

  mayBeAnswer(method: string): boolean {
    return this.#hasAnswers.get(method) ?? method !== 'GET';
  }

  hasOnlySubscriptions(method: string): boolean {
    return this.#hasAnswers.get(method) === false;
  }

  addAnswer(method: string): void {
    this.#hasAnswers.set(method, true);
  }

  addSubscription(method: string): void {
    if (!this.#hasAnswers.has(method)) this.#hasAnswers.set(method, false);
  }
}
