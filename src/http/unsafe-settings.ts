/** Refuses settings of the HTTP server that would leave the API without its protection. */
import { KvorumError } from '../errors.ts';
import { refusePublicFile } from '../node/platform/machine/public-file.ts';
import type { ServeOptions } from './options.ts';

/** Throws ERR_CONFIG. `BearerTokens` checks the tokens themselves, because they can change. */
export function refuseUnsafeSettings(options: ServeOptions): void {
  const { token, corsOrigin, tls } = options;
  if (token === undefined && 'token' in options) {
    const advice = 'set the variable that it comes from, or leave the option out';
    throw new KvorumError('ERR_CONFIG', `http.token is undefined: ${advice}`);
  }
  if (token === undefined && corsOrigin === '*') {
    const advice = 'name one origin, or set an HTTP token';
    throw new KvorumError('ERR_CONFIG', `the CORS origin * would let any web page call this node: ${advice}`);
  }
  if (tls !== undefined) refusePublicFile(tls.keyFile);
}
