/** Creates the agents of `node:http`. */
import type * as Http from 'node:http';
import type * as Tls from 'node:tls';
import { builtin } from './builtin.ts';

/** Time for which an idle connection stays, unless the server names a shorter one. */
const IDLE_MS = 4000;
const TCP_PROBE_AFTER_MS = 60_000;

const sharedAgents = new Map<typeof Http, Http.Agent>();

/**
 * Returns the agent that all clients share: a program may create a client for each request. It
 * stands in for `fetch`, so it ignores the global agent too, which may switch TLS checks off.
 */
export function sharedAgent(http: typeof Http): Http.Agent {
  if (!sharedAgents.has(http)) sharedAgents.set(http, agentOf(http, {}));
  return sharedAgents.get(http)!;
}

/** Returns an agent for one endpoint. Its idle connections do not outlast the client for long. */
export function createAgent(http: typeof Http, ca: string | undefined): Http.Agent {
  // The global agent has the proxy and the certificates of the process.
  const { options } = http.globalAgent as { readonly options?: Http.AgentOptions };
  return agentOf(http, { ...options, ...(ca !== undefined && { secureContext: contextOf(ca) }) });
}

function agentOf(http: typeof Http, options: Http.AgentOptions): Http.Agent {
  return new http.Agent({
    ...options,
    keepAlive: true,
    keepAliveMsecs: TCP_PROBE_AFTER_MS,
    timeout: IDLE_MS,
    // With a limit, waiters and watches would take the connections that renewals need.
    maxSockets: Infinity,
    maxTotalSockets: Infinity,
  });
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
