/** Creates the shared state of a client from its options. A node needs it without a `Client`. */
import { type Duration, durationMs } from '../base/duration-option.ts';
import { REAL_ENVIRONMENT } from '../base/environment.ts';
import { invalidOption } from '../errors.ts';
import { Caller } from './calls/caller.ts';
import { ClientContext } from './client-context.ts';
import type { ConnectOptions } from './options.ts';
import type { ClientTransport } from './transport/api.ts';
import { Endpoints, type Discovery } from './transport/endpoints.ts';
import type { Host } from './transport/host.ts';

export type TransportOptions = Omit<ConnectOptions, 'fetch' | 'ca' | 'discover'>;

export interface Surroundings {
  readonly discovery?: Discovery | null;
  readonly host?: Host | null;
}

/** `transports`: one for each endpoint. */
export function createContext(
  transports: readonly ClientTransport[],
  options: TransportOptions = {},
  { discovery = null, host = null }: Surroundings = {},
): ClientContext {
  const { environment = REAL_ENVIRONMENT, sessionWindow = 512, owner = environment.owner } = options;
  if (!Number.isSafeInteger(sessionWindow) || sessionWindow < 1 || sessionWindow > 1000) {
    throw invalidOption('sessionWindow', 'must be from 1 to 1000');
  }
  const ms = (
    name: 'timeout' | 'attemptTimeout' | 'sessionTtl' | 'closeTimeout',
    standard: Duration,
    atLeast: number,
  ): number => {
    const value = durationMs(name, options[name] ?? standard);
    if (value < atLeast) throw invalidOption(name, `must be at least ${atLeast} ms`);
    return value;
  };
  const endpoints = new Endpoints(transports, Math.floor(environment.random() * transports.length), discovery);
  const caller = new Caller(environment, endpoints, {
    timeoutMs: ms('timeout', '10s', 1),
    // Nodes refuse a longer time.
    attemptTimeoutMs: Math.min(60_000, ms('attemptTimeout', '3s', 1)),
    backoff: options.backoff ?? {},
    preferLeader: options.preferLeader ?? false,
    renewsToken: typeof options.token === 'function',
    sessionTtlMs: ms('sessionTtl', '60s', 1000),
    sessionWindow,
    owner,
    closeTimeoutMs: ms('closeTimeout', '5s', 1),
  });
  const [own] = transports;
  return new ClientContext(caller, host, (...what) => own?.announce?.(...what));
}
