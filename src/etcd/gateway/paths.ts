/** Paths of etcd's API in HTTP/1.1. This file is loaded at the start, so it imports nothing. */

export const GATEWAY_PREFIX = '/v3/';

export function isEtcdPath(path: string): boolean {
  return path.startsWith(GATEWAY_PREFIX) || path === '/version' || path === '/health';
}
