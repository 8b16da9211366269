/** Creates the agents of `node:http`, which keep connections as long as the global `fetch` does. */
import type * as Http from 'node:http';
import type { Socket } from 'node:net';
import type * as Tls from 'node:tls';
import { builtin } from './builtin.ts';

/** Time for which an idle connection stays, unless the server says how long it keeps it. */
const IDLE_MS = 4000;
const MAX_IDLE_MS = 600_000;
const TCP_PROBE_AFTER_MS = 60_000;

/** By the global agent whose options they have. A program may replace that agent. */
const sharedAgents = new WeakMap<Http.Agent, Http.Agent>();

/** Returns the agent that all clients share: a program may create a client for each request. */
export function sharedAgent(http: typeof Http): Http.Agent {
  const { globalAgent } = http;
  if (!sharedAgents.has(globalAgent)) sharedAgents.set(globalAgent, agentOf(http, MAX_IDLE_MS, undefined));
  return sharedAgents.get(globalAgent)!;
}

/** Returns an agent for one endpoint. Its idle connections do not outlast the client for long. */
export function createAgent(http: typeof Http, ca: string | undefined): Http.Agent {
  return agentOf(http, IDLE_MS, ca);
}

/** The last context: loading the authorities of the process blocks for tens of milliseconds. */
let trusted: { readonly ca: string; readonly secureContext: Tls.SecureContext } | null = null;

function contextOf(ca: string): Tls.SecureContext {
  if (trusted?.ca !== ca) {
    const tls = builtin('node:tls')!;
    const usual = tls.getCACertificates?.('default') ?? tls.rootCertificates;
    // An intermediate authority needs no root.
    trusted = { ca, secureContext: tls.createSecureContext({ ca: [...usual, ca], allowPartialTrustChain: true }) };
  }
  return trusted.secureContext;
}

/** An idle connection stays as long as the header `Keep-Alive` permits, up to `maxIdleMs`. */
function agentOf(http: typeof Http, maxIdleMs: number, ca: string | undefined): Http.Agent {
  class Agent extends http.Agent {
    override keepSocketAlive(socket: Socket): unknown {
      const isKept: unknown = super.keepSocketAlive(socket);
      // Node.js lowers the time-out if the answer has that header.
      if (socket.timeout === maxIdleMs) socket.setTimeout(IDLE_MS);
      return isKept;
    }
  }
  // The global agent has the proxy and the certificates of the process.
  const { options } = http.globalAgent as { readonly options?: Http.AgentOptions };
  return new Agent({
    ...options,
    ...(ca !== undefined && { secureContext: contextOf(ca) }),
    keepAlive: true,
    keepAliveMsecs: TCP_PROBE_AFTER_MS,
    timeout: maxIdleMs,
    // With a limit, waiters and watches would take the connections that renewals need.
    maxSockets: Infinity,
    maxTotalSockets: Infinity,
  });
}
