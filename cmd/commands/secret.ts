/**
 * Reads secrets from files or from the environment. They are never options, because `ps` shows
 * command lines.
 */
import { existsSync, readFileSync, statSync } from 'node:fs';

import { KvorumError } from '../../src/errors.ts';
import { MAX_SECRETS } from '../../src/node/options/secrets.ts';
import { cleanText, readVariable, splitTokens } from '../../src/base/user-input.ts';

/** The same number as of secrets. */
const MAX_TOKENS = MAX_SECRETS;

type Environment = Readonly<Record<string, string | undefined>>;

/**
 * Returns the cluster secret, undefined for none. A given file takes precedence over
 * `KVORUM_SECRET`. The secret is not trimmed here: the node does that, and knows both forms.
 */
export function readSecret(file: string | undefined, environment: Environment): string | undefined {
  return read('--secret-file', file, 'KVORUM_SECRET', environment);
}

/**
 * Returns the first HTTP bearer token, for requests; undefined for none. A given file takes
 * precedence over `KVORUM_HTTP_TOKEN`.
 */
export function readToken(file: string | undefined, environment: Environment): string | undefined {
  return readTokens(file, environment)?.[0];
}

/** Returns all HTTP bearer tokens, one per line without comments; undefined for none. */
export function readTokens(
  file: string | undefined,
  environment: Environment,
  most = MAX_TOKENS,
): readonly string[] | undefined {
  const text = read('--http-token-file', file, 'KVORUM_HTTP_TOKEN', environment);
  if (text === undefined) return undefined;
  const source = file === undefined ? 'KVORUM_HTTP_TOKEN' : `--http-token-file: ${file}`;
  const tokens = splitTokens(text);
  if (tokens.length === 0) throw new KvorumError('ERR_CONFIG', `${source}: has no token, only comments`);
  if (tokens.length > most) {
    throw new KvorumError('ERR_CONFIG', `${source}: has ${tokens.length} tokens, at most ${most} are allowed`);
  }
  // RFC 6750, section 2.1. An Authorization header cannot carry any other token, so no request
  // would match it.
  if (!tokens.every((token) => /^[A-Za-z0-9._~+/-]+=*$/.test(token))) {
    throw new KvorumError('ERR_CONFIG', `${source}: a bearer token may contain only letters, digits and - . _ ~ + / =`);
  }
  return tokens;
}

/**
 * Returns the join token, undefined for none. The command line takes precedence over a file, and a
 * file over `KVORUM_JOIN_TOKEN`.
 */
export function readJoinToken(
  given: string | undefined,
  file: string | undefined,
  environment: Environment,
): string | undefined {
  const token = cleaned(given ?? read('--join-token-file', file, 'KVORUM_JOIN_TOKEN', environment));
  if (token !== undefined && !/^[\x21-\x7E]{1,4096}$/.test(token)) {
    const source =
      given !== undefined ? '--join-token' : file === undefined ? 'KVORUM_JOIN_TOKEN' : `--join-token-file: ${file}`;
    throw new KvorumError(
      'ERR_CONFIG',
      `${source}: is not a join token, which is the one word that \`kvorum token create\` prints`,
    );
  }
  return token;
}

function cleaned(token: string | undefined): string | undefined {
  return token === undefined ? undefined : cleanText(token).text;
}

/** User of a node. Null: unknown, so any user and any group with access to a file may be needed. */
export interface FileReader {
  readonly uid: number | null;
  readonly groups: readonly number[] | null;
}

export interface OpenFile {
  readonly mode: string;
  /** Command that takes the access from all other users. The node can still read the file. */
  readonly remedy: string;
}

/** Returns a warning if other users of this machine can read the file, else null. */
export function openToOthers(file: string): string | null {
  // The node itself reports a file that it cannot read.
  if (!existsSync(file)) return null;
  const reader = { uid: process.getuid?.() ?? null, groups: process.getgroups?.() ?? null };
  const open = openFile(file, reader);
  return open === null ? null : `other users can read ${file} (mode ${open.mode}): ${open.remedy}`;
}

/** Returns null if only the node can read the file or directory. */
export function openFile(file: string, { uid, groups }: FileReader): OpenFile | null {
  // On Windows the mode says nothing about access.
  if (process.platform === 'win32') return null;
  const stats = statSync(file);
  const mode = (stats.mode & 0o777).toString(8);
  const isGroupOpen = (stats.mode & 0o040) !== 0;
  const isOpen = (stats.mode & 0o004) !== 0;
  // Secrets of Kubernetes belong to root, and the node can read them only through its group.
  const mayNeedGroup = isGroupOpen && stats.uid !== uid && groups?.includes(stats.gid) !== false;
  if (!isOpen && (!isGroupOpen || mayNeedGroup)) return null;
  if (stats.uid === uid || uid === 0) return { mode, remedy: `chmod go= ${file}` };
  // A group of unknown users can be that of the node only if no other user has the same access.
  const usesGroup = groups !== null || (stats.isDirectory() && (stats.mode & 0o022) === 0o020);
  if (mayNeedGroup && usesGroup) return { mode, remedy: `chmod o= ${file}` };
  return { mode, remedy: `chown ${uid ?? 'USER_OF_THE_NODE'} ${file} && chmod go= ${file}` };
}

const SECRETS = ['KVORUM_SECRET', 'KVORUM_HTTP_TOKEN', 'KVORUM_JOIN_TOKEN'];

/**
 * Returns the environment without the secrets of the cluster, for programs that do not need them.
 */
export function withoutSecrets(environment: Environment): Environment {
  return Object.fromEntries(Object.entries(environment).filter(([name]) => !SECRETS.includes(name)));
}

function read(
  option: string,
  file: string | undefined,
  variable: string,
  environment: Environment,
): string | undefined {
  if (file === undefined) return readVariable(environment, variable);
  let content: string;
  try {
    content = readFileSync(file, 'utf8');
  } catch (error) {
    throw new KvorumError('ERR_CONFIG', `${option}: ${(error as Error).message}`, { cause: error });
  }
  // Editors and `echo` end a file with a newline, which is not part of the secret.
  const secret = content.replace(/\r?\n$/, '');
  if (cleanText(secret).text === '') throw new KvorumError('ERR_CONFIG', `${option}: ${file} is empty`);
  return secret;
}
