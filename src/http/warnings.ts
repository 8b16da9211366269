/** Warns about settings that leave the API without protection. They are allowed. */
import { isRepetitive } from '../node/options/secrets.ts';
import { textsOf } from './bearer-tokens.ts';
import type { ServeOptions } from './options.ts';

const MIN_TOKEN_LENGTH = 16;

export function warnOfSettings(options: ServeOptions): void {
  const { logger, token, corsOrigin } = options;
  if (token === undefined && 'token' in options) {
    const message = 'http.token is undefined, so HTTP needs no token. Is an environment variable not set?';
    // Also reported without a logger, because the program has tried to set a token.
    if (logger === undefined) process.emitWarning(message, 'KvorumWarning');
    else logger.warn({}, message);
  }
  if (token === undefined && corsOrigin === '*') {
    logger?.warn({ corsOrigin }, 'any web page can read and write: all origins are allowed, and HTTP needs no token');
  }
  const tokens = token === undefined ? [] : textsOf(token);
  const length = Math.min(...tokens.map((text) => text.length));
  if (length < MIN_TOKEN_LENGTH) {
    const fields = { length, recommended: MIN_TOKEN_LENGTH };
    logger?.warn(fields, 'HTTP token is short and can be guessed');
  } else if (tokens.some(isRepetitive)) {
    logger?.warn({}, 'HTTP token has hardly any different characters and can be guessed');
  }
}
