/**
 * S3Session sets up the AWS SDK for backups, and turns its errors into failures of a backup. The
 * SDK signs and repeats the requests, and finds the credentials (ADR 0102).
 */
import { readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';

import { S3Client } from '@aws-sdk/client-s3';
import { defaultProvider } from '@aws-sdk/credential-provider-node';
import { NodeHttpHandler } from '@smithy/node-http-handler';

import { cleanText, cleanVariable } from '../../../base/user-input.ts';
import { messageOf, type KvorumError } from '../../../errors.ts';
import { failure, reasonOf, type BackupFailure } from './repository.ts';

const ATTEMPTS = 4;
/** Time without any bytes after which the server counts as gone. */
const IDLE_MS = 30_000;
/** Shortest timeout before a deadline. A healthy server seldom takes longer for a response. */
const MIN_IDLE_MS = 1000;
const MAX_QUOTED_CHARACTERS = 300;

type Handler = Pick<NodeHttpHandler, 'handle'>;
type Credentials = Awaited<ReturnType<ReturnType<typeof defaultProvider>>>;

export class S3Session {
  readonly #client: S3Client;
  readonly #endpoint: URL | undefined;
  /** Credentials that were sent. Some servers quote the request in their errors. */
  readonly #secrets = new Set<string>();

  /** `timeLeftMs`: see `openRepository`. Throws ERR_CONFIG for an invalid variable. */
  constructor(signal?: AbortSignal, timeLeftMs = (): number => Infinity) {
    this.#endpoint = readEndpoint();
    const region = variableOf('AWS_REGION', 'AWS_DEFAULT_REGION') ?? 'us-east-1';
    const clientConfig = { region, requestHandler: handlerOf(signal, timeLeftMs), maxAttempts: ATTEMPTS };
    // Without the cache, a node takes over changed keys in a credentials file.
    const findCredentials = defaultProvider({ clientConfig, ignoreCache: true });
    this.#client = new S3Client({
      ...clientConfig,
      // Few servers other than AWS have a DNS name for each bucket.
      ...(this.#endpoint !== undefined && { endpoint: this.#endpoint.href, forcePathStyle: true }),
      // An `endpoint_url` in ~/.aws/config would silently move the backups to another server.
      ignoreConfiguredEndpointUrls: true,
      credentials: () => findCredentials().then((found) => this.#use(found), refuseCredentials),
      followRegionRedirects: true,
      // Not every server knows the newer checksums, or `Expect`. Uploads send Content-MD5.
      requestChecksumCalculation: 'WHEN_REQUIRED',
      responseChecksumValidation: 'WHEN_REQUIRED',
      expectContinueHeader: false,
    });
  }

  /** Rejects with a failure that names the `action`, such as `read s3://backups/a`. */
  async call<T>(action: string, send: (client: S3Client) => Promise<T>): Promise<T> {
    try {
      return await send(this.#client);
    } catch (error) {
      throw reasonOf(error) === null ? this.#failureOf(action, error as Error) : error;
    }
  }

  /** A key from a file or from a secret of Kubernetes often has quotes, or a line break. */
  #use(found: Credentials): Credentials {
    const { accessKeyId, secretAccessKey, sessionToken = '' } = found;
    const [id = '', secret = '', token = ''] = [accessKeyId, secretAccessKey, sessionToken].map(
      (text) => cleanText(text).text,
    );
    for (const text of [id, secret, token]) if (text !== '') this.#secrets.add(text);
    const { sessionToken: _, ...others } = found;
    return { ...others, accessKeyId: id, secretAccessKey: secret, ...(token !== '' && { sessionToken: token }) };
  }

  #failureOf(action: string, error: Error & { code?: string; $metadata?: { httpStatusCode?: number } }): KvorumError {
    const status = error.$metadata?.httpStatusCode;
    let said = status === undefined ? error.message || String(error.code) : `${status} ${error.name} ${error.message}`;
    for (const secret of this.#secrets) said = said.replaceAll(secret, '…');
    said = said.replaceAll(/[^ -~…]+/gu, ' ').slice(0, MAX_QUOTED_CHARACTERS);
    if (status !== undefined) return failure(reasonFor(status, error.name), `cannot ${action}: ${said}`, { status });
    return failure('unreachable', `cannot ${action} at ${this.#endpoint?.origin ?? 'AWS'}: ${said}`);
  }
}

function reasonFor(status: number, code: string): BackupFailure {
  if (status === 507 || /Quota|StorageFull|cap_exceeded/iu.test(code)) return 'full';
  if (status === 401 || /AccessKey|Signature|Token/u.test(code)) return 'credentials';
  const isTransient = (status >= 500 && status !== 501) || [408, 429].includes(status);
  return isTransient || code === 'RequestTimeout' ? 'unreachable' : 'refused';
}

function refuseCredentials(error: unknown): never {
  // The message of a parser quotes the response of the source, which may have a credential.
  const cause = error instanceof SyntaxError ? 'the response of their source is malformed' : messageOf(error);
  const advice = 'set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the machine a role';
  throw failure('credentials', `cannot get credentials for S3: ${cause}; ${advice}`);
}

/**
 * Returns a handler that gives each attempt its own timeout. The first silence is most likely one
 * bad connection, so it gets a quarter of the time that is left. A second silence shows a slow
 * server, which needs more.
 */
function handlerOf(signal: AbortSignal | undefined, timeLeftMs: () => number): Handler {
  // The global agents know the proxy of the process, and close idle connections.
  const agents = { httpAgent: http.globalAgent, httpsAgent: secureAgent() };
  return {
    handle: (request) => {
      const isFirst = /\battempt=1\b/u.test(request.headers['amz-sdk-request'] ?? 'attempt=1');
      const idleMs = Math.min(IDLE_MS, Math.max(MIN_IDLE_MS, Math.round(timeLeftMs() * (isFirst ? 1 / 4 : 2 / 3))));
      const handler = new NodeHttpHandler({ ...agents, connectionTimeout: idleMs, socketTimeout: idleMs });
      return handler.handle(request, signal && { abortSignal: signal });
    },
  };
}

/** The SDK for JavaScript does not read AWS_CA_BUNDLE. */
function secureAgent(): https.Agent {
  const file = variableOf('AWS_CA_BUNDLE');
  if (file === undefined) return https.globalAgent;
  try {
    return new https.Agent({ ...https.globalAgent.options, ca: readFileSync(file) });
  } catch (error) {
    throw failure('refused', `cannot read AWS_CA_BUNDLE: ${messageOf(error)}`);
  }
}

/** The error does not show the text, because it may have a password. */
function readEndpoint(): URL | undefined {
  const text = variableOf('AWS_ENDPOINT_URL_S3', 'AWS_ENDPOINT_URL');
  if (text === undefined) return undefined;
  const url = URL.parse(text);
  if (url !== null && /^https?:$/u.test(url.protocol) && url.username === '' && url.password === '') return url;
  throw failure('refused', 'AWS_ENDPOINT_URL must be a URL such as https://s3.example.com, without user and password');
}

/** Returns the first of these variables that is set, without quotes and white space. */
function variableOf(...names: readonly string[]): string | undefined {
  return names.map((name) => cleanVariable(process.env, name)).find((value) => value !== undefined);
}
