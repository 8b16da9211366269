/**
 * Calls an HTTP endpoint whose host is a name, and keeps the lookups of a silent name from piling
 * up. The global `fetch` has the proxy and other settings of the process, so it is used while it
 * works. But it looks the name up for each new connection. So at first, and after a request without
 * a response, the resolver of the process looks before. While that is late, requests use
 * `node:http`, which joins the lookup or takes the last known addresses.
 */
import { NAMES } from '../../base/name-resolver.ts';
import type { Fetch } from './http-link.ts';
import { builtin, nodeFetch, type NodeFetch } from './node-fetch.ts';

/** Limits the age of the last known addresses of an endpoint that answers. */
const REFRESH_MS = 60_000;

export function nameFetch(endpoint: string): Fetch {
  if (builtin('node:dns') === undefined) return (url, init) => fetch(url, init);
  const { protocol, hostname } = new URL(endpoint);
  let direct: NodeFetch | undefined;
  let isAnswering = false;
  /** The first request always uses `fetch`, to find out whether that needs the name at all. */
  let isFirst = true;
  /** `fetch` last reached the name without an address from this machine, as through a proxy. */
  let isIndirect = false;
  let refreshAt = performance.now() + REFRESH_MS;
  return async (url, init) => {
    const isLate = !isAnswering && !isIndirect && (await NAMES.isLate(hostname));
    if (isLate && !isFirst) {
      direct ??= nodeFetch(protocol, { ca: undefined });
      return direct.fetch(url, init);
    }
    isFirst = false;
    try {
      const response = await fetch(url, init);
      isAnswering = true;
      isIndirect = !NAMES.hasAddresses(hostname);
      if (performance.now() >= refreshAt && !isIndirect) {
        refreshAt = performance.now() + REFRESH_MS;
        void NAMES.isLate(hostname);
      }
      return response;
    } catch (error) {
      isAnswering = false;
      throw error;
    }
  };
}
