/** Keeps the secrets of a cluster's folder, and the token of its admin. */
import { randomBytes } from 'node:crypto';

import { firstToken } from '../../src/base/user-input.ts';
import type { AccessPolicy } from '../../src/machine/access/policy.ts';
import { checkSecrets, secretsIn, textOf } from '../../src/node/options/secrets.ts';
import {
  DEFAULT_TOKEN_TTL_MS,
  newAccessToken,
  parseAccessToken,
  UNFORMED_CLUSTER_ID,
  verifyAccessToken,
} from '../../src/transport/handshake/access-token.ts';
import { FILES, type ClusterFolder } from './cluster-folder.ts';
import type { Step } from './folder-certificates.ts';

const SECRET_BYTES = 32;

export interface Secrets {
  /** The new one first. */
  readonly list: readonly string[];
  /** Content of the file. */
  readonly text: string;
  readonly notes: readonly string[];
}

/** Stages kvorum.secret. A step that is done already changes nothing, so it may be repeated. */
export function stageSecrets(folder: ClusterFolder, step: Step): Secrets {
  const stage = (list: readonly string[], note: string): Secrets => {
    const text = textOf(list);
    if (text === null) throw folder.error(FILES.secret, 'has a secret of several lines, which fits into no list');
    folder.stage(FILES.secret, `${text}\n`);
    return { list, text: `${text}\n`, notes: [note] };
  };
  const newSecret = (): string => randomBytes(SECRET_BYTES).toString('base64');
  const present = folder.parse(FILES.secret, (text) => {
    checkSecrets(text.trim());
    return { list: secretsIn(text), text };
  });
  if (present === null) return stage([newSecret()], 'made a secret');
  const { list, text } = present;
  const isChanging = list.length > 1;
  if (step === 'new' && !isChanging) return stage([newSecret(), ...list], 'added a new secret');
  if (step === 'drop-old' && isChanging) {
    // A member that has missed the first step refuses a file without its secret.
    folder.stage(FILES.oldSecret, text);
    return stage(list.slice(0, 1), `deleted the old secret; ${FILES.oldSecret} has the list with both`);
  }
  if (isChanging) return { list, text, notes: ['the secret is being changed: --drop-old secret finishes that'] };
  return { list, text, notes: step === 'drop-old' ? ['there is no old secret'] : [] };
}

/**
 * Stages a new token for the admin. It keeps the cluster of the present token, and also its secret
 * while that is in the list: the members may not have a newer secret yet.
 */
export function stageAdminToken(folder: ClusterFolder, secrets: Secrets, policy: AccessPolicy, nowMs: number): string {
  const text = firstToken(folder.read(FILES.adminToken) ?? '');
  const before = parseAccessToken(text)?.claims;
  if (before === undefined && text !== '') return `${FILES.adminToken} is not renewed: it has no access token`;
  const admin = Object.keys(policy.principals).find((name) => policy.principals[name]!.roles?.includes('admin'));
  const name = before?.name ?? admin;
  if (name === undefined) throw folder.error(FILES.policy, 'has no admin: add "root": { "roles": ["admin"] }');
  const secret = secrets.list[verifyAccessToken(text, secrets.list)?.secret ?? 0]!;
  const clusterId = before?.clusterId ?? UNFORMED_CLUSTER_ID;
  const { token, expiresMs } = newAccessToken(secret, { clusterId, name, expiresMs: nowMs + DEFAULT_TOKEN_TTL_MS });
  folder.stage(FILES.adminToken, `${token}\n`);
  return `made a token for ${name}, which expires on ${new Date(expiresMs).toISOString().slice(0, 10)}`;
}
