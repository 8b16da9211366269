/** Options that `connect()` and services read from the variables of the command line. */
import { KvorumError } from '../errors.ts';
import { cleanVariable, completeEndpoint, firstToken, readVariable, splitLists, trimText } from '../base/user-input.ts';
import { currentOf, following } from './credential-file.ts';
import type { ConnectOptions } from './options.ts';
import { isStreamEndpoint } from './transport/stream-endpoints.ts';

interface Process {
  readonly env?: Readonly<Record<string, string | undefined>>;
  /** Node.js, Deno and Bun. */
  getBuiltinModule?(name: 'node:fs'): { readFileSync(path: string, encoding: 'utf8'): string };
}

/**
 * Reads endpoints and options from the environment. Explicit `options` and `given` endpoints take
 * precedence. Throws ERR_CONFIG, which names the variable.
 */
export function fromEnvironment(
  options: ConnectOptions,
  given?: string | readonly string[],
): { readonly endpoints: readonly string[]; readonly options: ConnectOptions } {
  const { process } = globalThis as { readonly process?: Process };
  const variables = process?.env ?? {};
  const read = (name: string): string | undefined => cleanVariable(variables, name);
  // The readers of tokens and secrets remove the quotes.
  const readSecret = (name: string): string | undefined => {
    const file = read(`${name}_FILE`);
    if (file === undefined) return readVariable(variables, name)?.trim();
    try {
      return trimText(process!.getBuiltinModule!('node:fs').readFileSync(file, 'utf8')).text || undefined;
    } catch (cause) {
      throw new KvorumError('ERR_CONFIG', `${name}_FILE: ${(cause as Error).message}`, { cause });
    }
  };
  const credential = (name: string, everyMs?: number): string | (() => string) | undefined =>
    read(`${name}_FILE`) === undefined ? readSecret(name) : following(() => readSecret(name), everyMs);
  const list = given ?? readVariable(variables, 'KVORUM_ENDPOINTS');
  if (list === undefined) {
    const message =
      process?.env === undefined
        ? 'no environment variables here: pass the endpoints'
        : read('KVORUM_CELLS') !== undefined
          ? 'KVORUM_CELLS is set, KVORUM_ENDPOINTS is not: use connectCells()'
          : 'pass endpoints, or set KVORUM_ENDPOINTS=http://10.0.0.1:7101';
    throw new KvorumError('ERR_CONFIG', message, { details: { variable: 'KVORUM_ENDPOINTS' } });
  }
  const endpoints = splitLists([list].flat().map(String)).map(completeEndpoint);
  // At a peer port the secret goes before a token, and has full access. So it must not replace an
  // access token that the program has chosen.
  const hasAccessToken = firstToken(currentOf(options.token) ?? '').startsWith('kva');
  const needsSecret = options.secret === undefined && !hasAccessToken && endpoints.some(isStreamEndpoint);
  // Read for each connection, which is rare.
  const secret = needsSecret ? credential('KVORUM_SECRET', 0) : undefined;
  const needsCa = !options.fetch && read('KVORUM_CA_FILE') && endpoints.some((each) => /^https:/iu.test(each));
  const timeout = options.timeout === undefined ? read('KVORUM_TIMEOUT') : undefined;
  if (Number(timeout) > 0) {
    const details = { variable: 'KVORUM_TIMEOUT' };
    throw new KvorumError('ERR_CONFIG', `KVORUM_TIMEOUT needs a unit: write ${timeout}ms or ${timeout}s`, { details });
  }
  return {
    endpoints,
    options: {
      ...options,
      timeout: options.timeout ?? timeout,
      token: options.token ?? credential('KVORUM_HTTP_TOKEN'),
      secret: options.secret ?? (currentOf(secret) ? secret : undefined),
      ca: options.ca ?? (needsCa ? credential('KVORUM_CA') : undefined),
    },
  };
}
