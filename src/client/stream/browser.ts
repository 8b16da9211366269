/**
 * Replaces open.ts in bundles for browsers (`browser` in package.json), because pages have no TCP,
 * and in the package `kvorum-client`, which has no libp2p.
 */
import { invalid } from '../../errors.ts';
import type { Streams } from './open.ts';

export function openStreams(): Promise<Streams> {
  const message =
    'kvorum:// endpoints need Node.js and the full package: import from kvorum/client. ' +
    'With kvorum-client, and in a browser, use the http:// or https:// endpoints';
  return Promise.reject(invalid(message));
}
