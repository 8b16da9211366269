/** Chooses the way of the requests of a client without the option `fetch`. */
import { NAMES } from '../../base/name-resolver.ts';
import { builtin } from './builtin.ts';
import { globalFetch } from './global-fetch.ts';
import type { SendRequest } from './http-link.ts';
import { nodeFetch, type Authorities } from './node-fetch.ts';

/** Limits the age of the last known addresses of an endpoint that answers. */
const REFRESH_MS = 60_000;

/** `isName`: the host of the endpoint is a DNS name of another machine. */
export function defaultFetch(endpoint: string, ca: Authorities, isName: boolean): SendRequest {
  if (ca !== undefined) return nodeFetch(endpoint, { ca }).fetch;
  if (!isName || builtin('node:dns') === undefined) return globalFetch;
  let direct: SendRequest | undefined;
  return nameFetch(new URL(endpoint).hostname, (url, init) => (direct ??= nodeFetch(endpoint, {}).fetch)(url, init));
}

/**
 * Calls a name through the global `fetch`, and keeps the lookups of a silent name from piling up:
 * `fetch` looks the name up for each new connection. So at first, and after a request without a
 * response, the resolver of the process looks before. While that is late or fails, requests use
 * `direct`, which joins the lookup or takes the last known addresses.
 */
function nameFetch(hostname: string, direct: SendRequest): SendRequest {
  let isAnswering = false;
  /** The first request always uses `fetch`, to find out whether that needs the name at all. */
  let isFirst = true;
  /** `fetch` last reached the name without an address from this machine, as through a proxy. */
  let isIndirect = false;
  /** The last failure of `fetch` was its own lookup of the name, so `direct` bypasses no proxy. */
  let lacksAddress = false;
  let refreshAt = performance.now() + REFRESH_MS;
  return async (url, init) => {
    const isLate = !isAnswering && !isIndirect && (await NAMES.isLate(hostname));
    const isStale = !isAnswering && lacksAddress && NAMES.isStale(hostname);
    if ((isLate && !isFirst) || isStale) return direct(url, init);
    isFirst = false;
    try {
      const response = await globalFetch(url, init);
      isAnswering = true;
      isIndirect = !NAMES.hasAddresses(hostname);
      if (performance.now() >= refreshAt && !isIndirect) {
        refreshAt = performance.now() + REFRESH_MS;
        void NAMES.isLate(hostname);
      }
      return response;
    } catch (error) {
      isAnswering = false;
      lacksAddress = isLookupError(error, hostname);
      throw error;
    }
  };
}

/** The dispatcher rejects with the error of the lookup, and `fetch` has it as its cause. */
function isLookupError(error: unknown, name: string): boolean {
  type Fields = Readonly<Record<string, unknown>> | undefined;
  const failure = ((error as Fields)?.['cause'] ?? error) as Fields;
  return failure?.['syscall'] === 'getaddrinfo' && failure['hostname'] === name;
}
