/**
 * The public client library as applications use it, and the outcome that each of its errors
 * implies.
 */
import { connect, KvorumError, type Client, type ConnectOptions, type Fetch } from '../../../src/client/index.ts';
import type { NotDone } from './kv-client.ts';
import type { LabNode } from '../../../src/lab/types.ts';
import { ContractError } from './revision-log.ts';

/** Error codes with which a valid call may end. */
const EXCUSES: ReadonlySet<string> = new Set([
  'ERR_TIMEOUT',
  'ERR_UNAVAILABLE',
  'ERR_NO_LEADER',
  'ERR_OVERLOADED',
  'ERR_CLOSED',
  'ERR_QUOTA',
  'ERR_REQUEST_TIMEOUT',
  'ERR_STORE_POISONED',
  'ERR_CORRUPT',
  'ERR_SESSION_EXPIRED',
]);

export class LibraryClients {
  readonly #clients: readonly Client[];

  /**
   * Number of clients, each with its own sessions. Short sessions sometimes end while no node can
   * be reached.
   */
  constructor(nodes: readonly LabNode[], count: number, options: ConnectOptions = {}) {
    const urls = nodes.map(({ url }) => url);
    this.#clients = Array.from({ length: count }, (_, index) =>
      connect(urls, { sessionTtl: index % 2 === 0 ? '60s' : '5s', fetch: forgetful(), batch: true, ...options }),
    );
  }

  /** Maps any number to one of the clients. */
  of(number: number): Client {
    const client = this.#clients[number % this.#clients.length];
    if (client === undefined) throw new Error('unreachable: there is one at least');
    return client;
  }

  async close(): Promise<void> {
    await Promise.allSettled(this.#clients.map(async (client) => await client.close()));
  }
}

/**
 * One of so many successful writes loses its answer, so the client has to retry a write that was
 * made.
 */
const LOSE_EVERY = 12;

function forgetful(): Fetch {
  let writes = 0;
  return async (url, init) => {
    const answer = await fetch(url, init);
    if (init?.method === undefined || init.method === 'GET' || ++writes % LOSE_EVERY !== 0) return answer;
    await answer.body?.cancel();
    throw new TypeError('the answer was lost');
  };
}

/** Outcome of a rejected call. Throws ContractError if the call must not end with this error. */
export function outcomeOf(error: unknown, what: string, signal: AbortSignal): NotDone {
  if (signal.aborted) return { type: 'unknown', error: 'the run is over' };
  if (!KvorumError.is(error)) throw error;
  if (!EXCUSES.has(error.code)) throw new ContractError(`${what}: ${error.code}: ${error.message}`);
  return { type: error.outcome === 'none' ? 'fail' : 'unknown', error: `client: ${error.code}`, couldFailOver: true };
}
