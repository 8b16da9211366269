/** `connect()`: creates a client from endpoints and options. */
import { REAL_ENVIRONMENT } from '../base/environment.ts';
import { invalid, KvorumError } from '../errors.ts';
import { isLoopbackHost, isWildcardHost } from '../base/hosts.ts';
import { firstToken, splitLists } from '../base/user-input.ts';
import type { ClientTransport, MemberInfo } from './transport/api.ts';
import { Batcher } from './transport/batcher.ts';
import { realImmediate } from './transport/builtin.ts';
import { checkedTransport } from './transport/cluster-check.ts';
import { defaultFetch } from './transport/default-fetch.ts';
import { judgeForeignAnswer } from './transport/foreign-answer.ts';
import { followName } from './transport/name-endpoints.ts';
import { tracedFetch } from './transport/traced-fetch.ts';
import { createClient, type Client } from './client.ts';
import { text } from './codec.ts';
import { currentOf } from './credential-file.ts';
import type { Discovery, GivenTransport } from './transport/endpoints.ts';
import { FetchTransport } from './transport/fetch-transport.ts';
import { fromEnvironment } from './from-environment.ts';
import { baseUrlOf, type HttpLinkOptions, type SendRequest } from './transport/http-link.ts';
import { CONNECT_OPTIONS, type ConnectOptions } from './options.ts';
import {
  isStreamEndpoint,
  peerAddressOf,
  preloadStreams,
  streamEndpoint,
  StreamEndpoints,
} from './transport/stream-endpoints.ts';
import { checkType } from './calls/run-options.ts';
import { checkNames } from './calls/unknown-options.ts';

/**
 * Creates a client of the cluster at `endpoints`: the base URLs of one or more nodes, in any order.
 * Every node serves every call. The client sends nothing before its first call. Throws
 * ERR_INVALID_ARGUMENT. If a call to a DNS name fails, each address of the name becomes an
 * endpoint; in a browser, and with the option `fetch`, the name stays the only one.
 *
 * Up to 32 addresses of a name become endpoints. Requests keep the name, so certificates need no
 * address. Calls to an address use `node:http` with its global agent, and ignore the settings of
 * the global `fetch`, such as a dispatcher. So do calls to the name while its name server is
 * silent.
 *
 * Over HTTP, a client begins with 16 calls in flight at a node, and permits more as the node
 * answers, up to 256. Further calls wait for their turn, except renewals and waits for locks. A
 * call whose `timeout` or `signal` ends that wait was not sent.
 *
 * In Node.js an endpoint may also be `kvorum://HOST:PEERPORT`, with an access token as `token`, or
 * the `secret` of the cluster. Such a client sends all calls over one encrypted connection to the
 * peer port. If many calls run at once, this connection needs less CPU than HTTP. Its code is
 * loaded with the first call.
 *
 * Without `endpoints`, the client reads the environment variables of the command line:
 * KVORUM_ENDPOINTS, KVORUM_HTTP_TOKEN, KVORUM_SECRET and KVORUM_TIMEOUT. KVORUM_HTTP_TOKEN_FILE and
 * KVORUM_SECRET_FILE name files with the two secrets, and KVORUM_CA_FILE a file with authorities.
 * The client reads these files again when they change. An option overrides its variable. Throws
 * ERR_CONFIG if KVORUM_ENDPOINTS is missing or a file cannot be read.
 *
 * @example
 * import { connect } from 'kvorum/client';
 *
 * const client = connect(['http://10.0.0.1:7101', 'http://10.0.0.2:7101', 'http://10.0.0.3:7101']);
 * try {
 *   await client.put('greeting', 'hello');
 *   const entry = await client.get('greeting'); // entry.value is 'hello'
 * } finally {
 *   await client.close();
 * }
 */
export function connect(endpoints?: string | readonly string[], given: ConnectOptions = {}): Client {
  checkNames('connect', given, CONNECT_OPTIONS);
  const { endpoints: named, options } =
    endpoints === undefined ? fromEnvironment(given) : { endpoints, options: given };
  const texts = [named].flat().map((endpoint: unknown) => {
    // The message does not show the argument: it may be the options, with a token.
    if (typeof endpoint !== 'string') {
      throw invalid('connect() takes a URL or a list of URLs, and then the options');
    }
    if (/;.*:/u.test(endpoint)) throw invalid('";" separates cells: use connectCells()');
    return endpoint;
  });
  if (texts.length === 0) throw invalid('connect() needs at least one endpoint');
  const { transports, discovery } = openEndpoints(texts, options);
  return createClient(transports, text, options, { discovery });
}

/** @internal Opens a transport for each endpoint of one cluster. Sends nothing. */
export function openEndpoints(
  texts: readonly string[],
  options: ConnectOptions,
): { readonly transports: readonly ClientTransport[]; readonly discovery: Discovery | null } {
  const list = splitLists(texts);
  const { environment = REAL_ENVIRONMENT, tracer } = options;
  const traced = (send: SendRequest): SendRequest =>
    tracer === undefined ? send : (url, init) => tracedFetch(tracer, send, url, init);
  checkType('batch', options.batch ?? false, 'boolean');
  const token = tokenOf(options.token);
  const ca = options.fetch === undefined ? options.ca : undefined;
  if (ca !== undefined && !/-----END/u.test(currentOf(ca))) {
    throw invalid('ca, or the file of KVORUM_CA_FILE, has no certificate (PEM)');
  }
  const streams = [...new Set(list.filter(isStreamEndpoint))];
  const urls = [...new Set(list.filter((endpoint) => !isStreamEndpoint(endpoint)).map(baseUrlOf))];
  const peers = streams.length === 0 ? null : new StreamEndpoints({ ...options, token, now: () => environment.now() });
  if (peers !== null && urls.length > 0) preloadStreams();
  const judge: HttpLinkOptions['judge'] = (answer, sent) =>
    judgeForeignAnswer(answer, sent, options.fetch !== undefined);
  const batched = (endpoint: string, send: SendRequest): HttpLinkOptions['batch'] => {
    // A `fetch` of the user may add headers from the context of each caller.
    if (!(options.batch ?? options.fetch === undefined)) return undefined;
    const batcher = new Batcher(endpoint, send, environment);
    return (path, init, attempt) => traced((_, sent) => batcher.send(path, sent, attempt))(endpoint + path, init);
  };
  const open = (endpoint: string, send: SendRequest = options.fetch ?? fetchOf(endpoint, ca)): ClientTransport =>
    peers !== null && isStreamEndpoint(endpoint)
      ? peers.open(endpoint)
      : new FetchTransport(endpoint, {
          // A browser asks whether it may send their header, and a member of 0.10.0 would refuse.
          hasLocalReads: realImmediate !== undefined,
          fetch: traced(send),
          token,
          environment,
          judge,
          batch: batched(endpoint, send),
        });
  // A `fetch` of the user decides by itself where a name leads.
  const openGiven = (endpoint: string): GivenTransport => {
    const transport: GivenTransport = open(endpoint);
    if (isName(hostOf(endpoint)) && (options.fetch === undefined || isStreamEndpoint(endpoint))) {
      const name = { endpoint, open, ca, added: new Map() };
      transport.lookUp = (add) => followName(name, add);
    }
    return transport;
  };
  // A loopback address in a member's record means the machine of that member, not this one. So
  // loopback addresses are used only if a configured endpoint is one.
  const isLocal = [...streams, ...urls].some((endpoint) => isLoopbackHost(hostOf(endpoint)));
  // Only transports that the configured endpoints use: a client with HTTP endpoints may have no
  // route to the peer ports, and no secret. If all endpoints are https://, the token is sent to no
  // http:// address.
  const endpointsOf = ({ role, http, addresses }: MemberInfo): readonly string[] => {
    if (role === 'agent') return [];
    const found: string[] = [];
    if (peers !== null && addresses[0] !== undefined) found.push(streamEndpoint(addresses[0]));
    if (urls.some((url) => http?.startsWith(url.split(':')[0]!))) found.push(http!);
    return found.filter((endpoint) => isEndpoint(endpoint) && (isLocal || !isLoopbackHost(hostOf(endpoint))));
  };
  const openChecked = (endpoint: string, clusterId: () => string): ClientTransport =>
    checkedTransport(open(endpoint), clusterId, environment);
  const discovery = options.discover === true ? { endpointsOf, open: openChecked } : null;
  return { transports: [...streams, ...urls].map(openGiven), discovery };
}

/** Checks an address that a member advertises: it may be malformed. */
function isEndpoint(text: string): boolean {
  try {
    if (isStreamEndpoint(text)) peerAddressOf(text);
    else baseUrlOf(text);
    return !isWildcardHost(hostOf(text));
  } catch (error) {
    if (KvorumError.is(error, 'ERR_INVALID_ARGUMENT')) return false;
    throw error;
  }
}

/** False for an IP address, and for the local machine. */
function isName(host: string): boolean {
  return !/^(?:[\d.]+$|\[)/u.test(host) && !isLoopbackHost(host);
}

/** Returns the host name of a valid endpoint. */
function hostOf(endpoint: string): string {
  return new URL(endpoint.replace(/^kvorum:/u, 'http:')).hostname;
}

function tokenOf(option: ConnectOptions['token']): string | null | (() => string | null) {
  if (typeof option === 'function') return () => firstToken(option()) || null;
  return typeof option === 'string' ? firstToken(option) : null;
}

function fetchOf(endpoint: string, authorities: ConnectOptions['ca']): SendRequest {
  const ca = endpoint.startsWith('https:') ? authorities : undefined;
  // A browser has only `fetch`. It is read at each call, so that a later replacement takes effect.
  if (ca === undefined && !('process' in globalThis)) return (url, init) => fetch(url, init);
  let send: SendRequest | undefined;
  return async (url, init) => (send ??= defaultFetch(endpoint, ca, isName(hostOf(endpoint))))(url, init);
}
