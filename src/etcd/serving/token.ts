/** Finds the token of a call. */
import type { IncomingHttpHeaders } from 'node:http';

/** Returns the token in the metadata `token` or `authorization`, with or without `Bearer`. */
export function tokenOf({ token, authorization }: IncomingHttpHeaders): string | undefined {
  const given = (typeof token === 'string' && token) || authorization;
  return given?.replace(/^Bearer +/iu, '') || undefined;
}
