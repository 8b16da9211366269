/** Announces the end of the admin's token. The members cannot: they know only tokens in use. */
import { readFileSync } from 'node:fs';
import path from 'node:path';

import { stageOf } from '../../src/base/credential-ends.ts';
import { firstToken } from '../../src/base/user-input.ts';
import { lifetimeOfToken, parseAccessToken } from '../../src/transport/handshake/access-token.ts';
import { isClusterFolder } from './cluster-folder.ts';

/** Returns null unless the file is in a folder of `kvorum init`, and its token must be renewed. */
export function tokenWarning(file: string, nowMs: number): string | null {
  const folder = path.dirname(file);
  if (!isClusterFolder(folder)) return null;
  const claims = parseAccessToken(tokenIn(file))?.claims;
  if (claims === undefined) return null;
  const stage = stageOf({ notAfterMs: claims.expiresMs, lifetimeMs: lifetimeOfToken(claims.id) }, nowMs);
  if (stage === 'valid') return null;
  const end = `${stage === 'ending' ? 'expires' : 'has expired'} on ${new Date(claims.expiresMs).toISOString().slice(0, 10)}`;
  return `${path.basename(file)} ${end}: run \`kvorum init\` in ${folder}, and install its new certificates too`;
}

function tokenIn(file: string): string {
  try {
    return firstToken(readFileSync(file, 'utf8'));
  } catch {
    // The command reports this itself, if it needs the token.
    return '';
  }
}
