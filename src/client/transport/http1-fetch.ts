/**
 * Calls the global `fetch` with HTTP/1.1, for requests other than those of a client. With HTTP/2,
 * the next request would use the connection on which this one has timed out. A `fetch` that the
 * program has replaced gets the request unchanged. `limits` replace the timeouts of undici.
 */
import { globalDispatcher } from './global-fetch.ts';

export function http1Fetch(url: string | URL, init: RequestInit, limits?: object): Promise<Response> {
  const usual = globalDispatcher();
  // A `MockAgent` opens a second pool for `allowH2: false`, which `cleanMocks()` does not reach.
  if (usual?.compose === undefined || 'isMockActive' in usual) return fetch(url, init);
  const dispatcher = usual.compose(
    (dispatch) => (request, handler) => dispatch({ ...request, ...limits, allowH2: false }, handler),
  );
  return fetch(url, { ...init, dispatcher } as RequestInit);
}
