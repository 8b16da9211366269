/** The Watch service: reads the requests of a stream, and creates and cancels its watches. */
import { KvorumError } from '../../errors.ts';
import type { RequestOf, Service } from '../handler.ts';
import type { Message } from '../messages.ts';
import { rangeOf } from './key-values.ts';
import { cancelReasonOf } from './refusals.ts';
import { openWatch } from './watch-opener.ts';
import type { WatchCall } from './watch-responses.ts';
import { NO_WATCH, WatchSender } from './watch-sender.ts';

const SMALLEST_KEY = Uint8Array.of(0);
/** Errors that refuse one watch, unless a new login may help. */
const DENIALS = ['ERR_FORBIDDEN', 'ERR_UNAUTHENTICATED'];
/** At the limit on watches, the end of the stream would cost the client its other watches too. */
const LIMITS = ['ERR_OVERLOADED', 'ERR_RATE_LIMITED'];

export const watchService: Service = (gate) => ({
  async Watch(requests, call) {
    const sender = new WatchSender(call, gate);
    try {
      // The watches continue after the last request. The gateway's clients depend on this.
      await Promise.all([sender.run(), new WatchRequests(call, sender).read(requests)]);
    } finally {
      sender.close();
    }
  },
});

class WatchRequests {
  readonly #call: WatchCall;
  readonly #sender: WatchSender;
  #nextId = 0n;

  constructor(call: WatchCall, sender: WatchSender) {
    this.#call = call;
    this.#sender = sender;
  }

  async read(requests: AsyncIterable<RequestOf<'Watch'>>): Promise<void> {
    for await (const { createRequest, cancelRequest, progressRequest } of requests) {
      if (createRequest !== undefined) await this.#create(createRequest);
      else if (cancelRequest !== undefined) this.#sender.cancel(cancelRequest.watchId);
      else if (progressRequest !== undefined) this.#sender.requestProgress();
      await this.#sender.room();
    }
    this.#sender.endWithLastWatch();
  }

  async #create(request: Message<'WatchCreateRequest'>): Promise<void> {
    const sender = this.#sender;
    const range = rangeOf({ key: request.key.length === 0 ? SMALLEST_KEY : request.key, rangeEnd: request.rangeEnd });
    if (range.start === range.end) return this.#refuse('mvcc: watcher range is empty');
    if (request.watchId !== 0n && sender.has(request.watchId)) {
      return this.#refuse('mvcc: duplicate watch ID provided on the WatchStream');
    }
    let isOpened = false;
    try {
      const opened = await openWatch(this.#call, range, request);
      isOpened = true;
      sender.add(request.watchId === 0n ? this.#freeId() : request.watchId, request, opened);
    } catch (error) {
      // A passing state ends the stream instead, and the client resumes it.
      if (!KvorumError.is(error) || !(isOpened ? LIMITS.includes(error.code) : this.#isFinal(error))) throw error;
      this.#refuse(cancelReasonOf(error, this.#call));
    }
  }

  #isFinal({ code }: KvorumError): boolean {
    return code === 'ERR_TOO_LARGE' || (DENIALS.includes(code) && !this.#call.isLoginOutdated);
  }

  #freeId(): bigint {
    while (this.#sender.has(this.#nextId)) this.#nextId++;
    return this.#nextId++;
  }

  #refuse(cancelReason: string): void {
    this.#sender.send({ header: this.#call.header(), watchId: NO_WATCH, created: true, canceled: true, cancelReason });
  }
}
