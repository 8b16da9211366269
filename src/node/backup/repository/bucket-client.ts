/** BucketClient sends signed requests to one bucket of S3, and repeats those that may succeed. */
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { AwsV4Signer } from 'aws4fetch';
import { messageOf, type KvorumError } from '../../../errors.ts';
import { awsHostOf, findCredentials, urlOf, variableOf } from './aws-credentials.ts';
import type { AwsCredentials, Variables } from './aws-credentials.ts';
import { exchange, fieldOf, textOf } from './http-exchange.ts';
import { failure, type BackupFailure } from './repository.ts';

const ATTEMPTS = 4;
/** Longest pause after the first attempt. It doubles with each further one. */
const FIRST_PAUSE_MS = 250;
const IDLE_MS = 30_000;
/** Shortest timeout before a deadline. A healthy server seldom takes longer for a response. */
const MIN_IDLE_MS = 1000;
/** Sources of roles renew their credentials at least five minutes before these expire. */
const CREDENTIALS_MS = 60_000;
/** Servers refuse a signature whose time is off by 15 minutes, some by 5. */
const MAX_SKEW_MS = 120_000;
const REGION = /^[\w-]{1,64}$/u;

/** Body with its hashes, which the writer of a large one computes as the bytes arrive. */
export interface Payload {
  readonly bytes: Uint8Array;
  readonly sha256: string;
  readonly md5: string;
}

export function payloadOf(text: string): Payload {
  const bytes = Buffer.from(text);
  const sha256 = createHash('sha256').update(bytes).digest('hex');
  return { bytes, sha256, md5: createHash('md5').update(bytes).digest('base64') };
}

export interface BucketRequest {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE';
  /** '' for the bucket itself. */
  readonly key: string;
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly payload?: Payload;
}

export class BucketClient {
  readonly #bucket: string;
  readonly #variables: Variables;
  readonly #signal: AbortSignal | undefined;
  readonly #timeLeftMs: () => number;
  readonly #endpoint: URL | undefined;
  readonly #ca: Buffer | undefined;
  #region: string;
  /** Clock of the server minus that of this machine. */
  #skewMs = 0;
  #found: { readonly credentials: AwsCredentials; readonly atMs: number } | null = null;

  /** Throws ERR_CONFIG. */
  constructor(
    bucket: string,
    variables: Variables,
    signal: AbortSignal | undefined,
    timeLeftMs = (): number => Infinity,
  ) {
    this.#timeLeftMs = timeLeftMs;
    this.#bucket = bucket;
    this.#variables = variables;
    this.#signal = signal;
    this.#endpoint = urlOf(variables, 'AWS_ENDPOINT_URL_S3', 'AWS_ENDPOINT_URL');
    this.#region = variableOf(variables, 'AWS_REGION', 'AWS_DEFAULT_REGION') ?? 'us-east-1';
    if (!REGION.test(this.#region)) throw failure('refused', 'AWS_REGION must be a name such as eu-central-1');
    const caFile = variableOf(variables, 'AWS_CA_BUNDLE');
    try {
      this.#ca = caFile === undefined ? undefined : readFileSync(caFile);
    } catch (error) {
      throw failure('refused', `cannot read AWS_CA_BUNDLE: ${messageOf(error)}`);
    }
  }

  urlOf({ key, query = {} }: Pick<BucketRequest, 'key' | 'query'>): URL {
    const bucket = this.#bucket;
    const host = awsHostOf('s3', this.#region);
    // The certificate of AWS covers no name with a further dot.
    const aws = /^[a-z0-9-]+$/u.test(bucket) ? `https://${bucket}.${host}` : `https://${host}/${bucket}`;
    const own = this.#endpoint;
    const base = own === undefined ? aws : `${own.origin}${own.pathname.replace(/\/$/u, '')}/${bucket}`;
    const search = Object.entries(query).map(([name, value]) => `${name}=${encode(value)}`);
    const path = key === '' ? '' : `/${key.split('/').map(encode).join('/')}`;
    return new URL(`${base}${path}${search.length === 0 ? '' : `?${search.join('&')}`}`);
  }

  /** Resolves with the head of a successful response. The caller reads or destroys its body. */
  async open(request: BucketRequest): Promise<IncomingMessage> {
    return (await this.#send(request, false)).response;
  }

  /** Resolves with a whole successful response. */
  call(request: BucketRequest): Promise<{ readonly response: IncomingMessage; readonly text: string }> {
    return this.#send(request, true);
  }

  async #send(request: BucketRequest, readsText: boolean): Promise<{ response: IncomingMessage; text: string }> {
    for (let attempt = 1; ; attempt++) {
      const credentials = await this.#credentials();
      const url = this.urlOf(request);
      let problem: KvorumError;
      let mayHelp = true;
      try {
        const response = await this.#exchange(request, url, credentials, this.#idleMs(attempt));
        const status = response.statusCode ?? 0;
        const text = status < 300 && !readsText ? '' : await textOf(response);
        // The end of an upload reports its error after the status 200.
        const hasFailed = status >= 300 || text.includes('<Error>');
        if (!hasFailed) return { response, text };
        problem = this.#refusal(request, status, text, credentials);
        mayHelp = this.#adapt(response) || problem.code === 'ERR_UNAVAILABLE';
      } catch (error) {
        const cause = messageOf(error) || String((error as NodeJS.ErrnoException).code);
        problem = failure('unreachable', `cannot reach ${url.origin} for s3://${this.#bucket}: ${cause}`);
      }
      if (!mayHelp || attempt === ATTEMPTS) throw problem;
      await sleep(FIRST_PAUSE_MS * 2 ** (attempt - 1) * Math.random(), undefined, { signal: this.#signal });
    }
  }

  /**
   * Returns the timeout of an attempt. The first silence is most likely one bad connection, so it
   * gets a quarter of the time that is left. A second one shows a slow server, which needs more.
   */
  #idleMs(attempt: number): number {
    const shareMs = Math.round(this.#timeLeftMs() * (attempt === 1 ? 1 / 4 : 2 / 3));
    return Math.min(IDLE_MS, Math.max(MIN_IDLE_MS, shareMs));
  }

  async #exchange(
    request: BucketRequest,
    url: URL,
    credentials: AwsCredentials,
    idleMs: number,
  ): Promise<IncomingMessage> {
    const { method, payload } = request;
    const signer = new AwsV4Signer({
      ...credentials,
      method,
      url: url.href,
      service: 's3',
      region: this.#region,
      datetime: new Date(Date.now() + this.#skewMs).toISOString().replaceAll(/[:-]|\.\d{3}/gu, ''),
      headers: {
        ...request.headers,
        'x-amz-content-sha256': (payload ?? payloadOf('')).sha256,
        // A bucket with Object Lock requires it.
        ...(payload !== undefined && { 'content-md5': payload.md5 }),
      },
    });
    const headers = Object.fromEntries((await signer.sign()).headers);
    const body = payload?.bytes;
    return await exchange({ method, url, headers, body, idleMs, ca: this.#ca, signal: this.#signal });
  }

  async #credentials(): Promise<AwsCredentials> {
    if (this.#found === null || performance.now() - this.#found.atMs > CREDENTIALS_MS) {
      const search = { variables: this.#variables, region: this.#region, ca: this.#ca, signal: this.#signal };
      this.#found = { credentials: await findCredentials(search), atMs: performance.now() };
    }
    return this.#found.credentials;
  }

  /** Takes the time and the region of a server that has refused. Returns true if one differed. */
  #adapt({ headers }: IncomingMessage): boolean {
    const skewMs = Date.parse(headers.date ?? '') - Date.now();
    const isSkewed = Math.abs(skewMs - this.#skewMs) > MAX_SKEW_MS;
    if (isSkewed) this.#skewMs = skewMs;
    const region = headers['x-amz-bucket-region'];
    const hasMoved = typeof region === 'string' && REGION.test(region) && region !== this.#region;
    if (hasMoved) this.#region = region;
    return isSkewed || hasMoved;
  }

  #refusal({ method, key }: BucketRequest, status: number, xml: string, credentials: AwsCredentials): KvorumError {
    const code = fieldOf(xml, 'Code');
    let said = `${code} ${fieldOf(xml, 'Message')}`;
    // Some servers quote the request.
    for (const secret of Object.values(credentials) as string[]) said = said.replaceAll(secret, '…');
    said = said.replaceAll(/[^ -~…]+/gu, ' ').slice(0, 300);
    const message = `${method} s3://${this.#bucket}/${key} was answered with ${status} ${said}`.trim();
    return failure(reasonFor(status, code), message, { status });
  }
}

function reasonFor(status: number, code: string): BackupFailure {
  if (status === 507 || /Quota|StorageFull|cap_exceeded/iu.test(code)) return 'full';
  if (status === 401 || /AccessKey|Signature|Token/u.test(code)) return 'credentials';
  const isTransient = (status >= 500 && status !== 501) || [200, 408, 429].includes(status);
  return isTransient || code === 'RequestTimeout' ? 'unreachable' : 'refused';
}

/** Encodes as a signature does, so that the server signs the same text. */
function encode(text: string): string {
  return encodeURIComponent(text).replaceAll(/[!'()*]/gu, (c) => `%${c.charCodeAt(0).toString(16).toUpperCase()}`);
}
