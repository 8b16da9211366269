/** Paths of etcd's API in HTTP/1.1. This file is loaded at the start, so it imports nothing. */

export const GATEWAY_PREFIX = '/v3/';
/** Earlier name of the same paths, which some clients still use. */
export const BETA_PREFIX = '/v3beta/';

export function isEtcdPath(path: string): boolean {
  return path.startsWith(GATEWAY_PREFIX) || path.startsWith(BETA_PREFIX) || path === '/version' || path === '/health';
}
