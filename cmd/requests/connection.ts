/** Options of all commands that send requests to a cluster. */
import { readFileSync } from 'node:fs';

import { MAX_TIMEOUT_MS } from '../../src/api/limits.ts';
import { following } from '../../src/client/credential-file.ts';
import type { ConnectOptions } from '../../src/client/options.ts';
import { KvorumError } from '../../src/errors.ts';
import { CONFIG_OPTION } from '../command.ts';
import { UsageError } from '../exit.ts';
import type { Connection } from './client.ts';
import { authoritiesOfNode, endpointOfNode } from './node-config.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { duration, endpoints, filePath, isPeerPort, oneOf, onceKey } from '../parsing/parse.ts';
import { readToken, readTokens } from '../commands/secret.ts';

const DEFAULT_ENDPOINTS = 'http://127.0.0.1:7101,http://127.0.0.1:7102,http://127.0.0.1:7103';

export const CLIENT_OPTIONS = {
  endpoints: option({
    flags: '--endpoints <urls>',
    description:
      'nodes to ask, in this order, comma-separated; HOST alone means port 7101, but a URL has the port of its scheme',
    parse: endpoints,
    fallback: endpoints(DEFAULT_ENDPOINTS, { base: '.' }),
    shown: 'the local cluster, ports 7101 to 7103',
    derive: endpointOfNode,
    group: 'Connection:',
  }),
  timeout: option({
    flags: '--timeout <duration>',
    description: 'how long to wait for the answer of one node, at most 60s',
    parse: duration(1, MAX_TIMEOUT_MS),
    fallback: 4000,
    shown: '4s',
    group: 'Connection:',
  }),
  httpTokenFile: option({
    flags: '--http-token-file <file>',
    description: 'file with the access token, or the HTTP token of the nodes; it may also be in KVORUM_HTTP_TOKEN',
    parse: filePath,
    fallback: undefined,
    group: 'Connection:',
  }),
  caFile: option({
    flags: '--ca-file <file>',
    description: 'certificates (PEM) of further CAs to trust for https:// endpoints',
    parse: filePath,
    fallback: undefined,
    derive: authoritiesOfNode,
    group: 'Connection:',
  }),
  ...CONFIG_OPTION,
  output: option({
    flags: '-o, --output <format>',
    description: 'text for people, json for programs',
    parse: oneOf('text', 'json'),
    fallback: 'text' as const,
    shown: 'text',
  }),
} satisfies Options;

export const KEY_ENCODING_OPTION = {
  keyEncoding: option({
    flags: '--key-encoding <encoding>',
    description: 'utf8, or base64url for keys that are not text (default: utf8)',
    parse: oneOf('utf8', 'base64url'),
    fallback: 'utf8' as const,
    callOnly: true,
  }),
} satisfies Options;

export const ONCE_OPTION = {
  once: option({
    flags: '--once <key>',
    description:
      'idempotency key of 1 to 255 ASCII characters: within an hour, all requests with it take effect only once',
    parse: onceKey,
    fallback: undefined,
    callOnly: true,
  }),
} satisfies Options;

/**
 * Makes this process trust the certificates in a file, besides the usual ones, for all its HTTPS
 * requests.
 */
export function trustCertificates(file: string): void {
  // Loaded only now, because most commands need no TLS.
  const tls = process.getBuiltinModule('node:tls');
  try {
    tls.setDefaultCACertificates([...tls.getCACertificates('default'), readAuthorities(file)]);
  } catch (error) {
    if (KvorumError.is(error)) throw error;
    throw new KvorumError('ERR_CONFIG', `--ca-file: ${(error as Error).message}`, { cause: error });
  }
  // An intermediate authority needs no root.
  process.getBuiltinModule('node:https').globalAgent.options.allowPartialTrustChain = true;
}

function readAuthorities(file: string): string {
  try {
    const text = readFileSync(file, 'utf8');
    if (!text.includes('-----END')) throw new Error(`${file} has no certificate in PEM format`);
    return text;
  } catch (error) {
    throw new KvorumError('ERR_CONFIG', `--ca-file: ${(error as Error).message}`, { cause: error });
  }
}

/**
 * Returns the options by which a client follows the files of `--http-token-file` and `--ca-file`,
 * since a command such as `kvorum lock` may run for months. `mostTokens`: limit on the lines.
 */
export function credentialsOf(
  { httpTokenFile, caFile }: Pick<Values<typeof CLIENT_OPTIONS>, 'httpTokenFile' | 'caFile'>,
  mostTokens?: number,
): Pick<ConnectOptions, 'token' | 'ca'> {
  const read = (): string | undefined => readTokens(httpTokenFile, process.env, mostTokens)?.join('\n');
  return {
    token: httpTokenFile === undefined ? read() : following(read),
    ca: caFile === undefined ? undefined : following(() => readAuthorities(caFile)),
  };
}

/**
 * `allowsPeerPorts`: the command uses the client library, which can call `kvorum://` endpoints with
 * an access token. Throws UsageError for such an endpoint of any other command.
 */
export function connectionOf(values: Values<typeof CLIENT_OPTIONS>, allowsPeerPorts = false): Connection {
  const peerPort = allowsPeerPorts ? undefined : values.endpoints.find(isPeerPort);
  if (peerPort !== undefined) {
    const advice = 'names a peer port, and this command needs the HTTP API: write http://HOST:7101';
    throw new UsageError(`--endpoints: ${peerPort.href} ${advice}`);
  }
  if (values.caFile !== undefined) trustCertificates(values.caFile);
  return {
    endpoints: values.endpoints,
    timeoutMs: values.timeout,
    token: readToken(values.httpTokenFile, process.env),
  };
}
