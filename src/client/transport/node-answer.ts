/**
 * Tells the answers of nodes from those of proxies, for the client, the commands and the console.
 *
 * A proxy answers by itself with any status and body: 404 while it has no routes, a redirect to a
 * login page, JSON with a `code`. Taken for a node's, such an answer would end a watch, or become
 * the value of a key. So an answer counts only if it has `X-Raft-Term`, which nodes of all releases
 * send with every answer. Any other answer is an outage of the endpoint. Its outcome is unknown
 * whatever its status, since a proxy may show any page after it has passed the request on.
 *
 * The client makes three exceptions: see foreign-answer.ts.
 *
 * `X-Served-By` would not do: caches and gateways send that header too.
 */
import { KvorumError } from '../../errors.ts';

/** Status and headers of an answer, from `fetch` or from any other HTTP client. */
export interface AnswerHead {
  readonly status: number;
  readonly headers: { get(name: string): string | null };
}

/** Limits the pause that a proxy can ask for: its outage may be over long before. */
const MAX_REST_MS = 5000;

export function isOfNode({ headers }: AnswerHead): boolean {
  return headers.get('x-raft-term') !== null;
}

/** Returns the error for an answer that is not a node's, or whose body is cut off or replaced. */
export function outageOf(head: AnswerHead, endpoint: string, cause?: unknown): KvorumError {
  const { status } = head;
  // The query of a login page may have secrets.
  const target = head.headers.get('location')?.split('?')[0];
  // A browser hides the status and the target of a redirect.
  const what = `${status || 'a redirect'}${target ? ` with a redirect to ${target}` : ''}`;
  const message = `${endpoint} answered ${what}, but not as a node of Kvorum does${proxyNote(endpoint)}`;
  const retryAfterMs = Math.min(retryAfterOf(head), MAX_REST_MS);
  return new KvorumError('ERR_UNAVAILABLE', message, {
    outcome: 'unknown',
    cause,
    details: { status, ...(retryAfterMs > 0 && { retryAfterMs }) },
  });
}

/** Part of the answer of `GET /v1/cluster`. `name` is the responding node. */
interface ReportedVersions {
  readonly name: string;
  readonly members: readonly { readonly name: string; readonly version?: string | null }[];
}

/**
 * Throws ERR_WRONG_PROTOCOL if the responding node is older than the oldest supported release. No
 * other answer names a version, and a mock need not name one.
 */
export function checkRelease({ name, members }: ReportedVersions, endpoint: string): void {
  const version = members.find((member) => member.name === name)?.version ?? '';
  if (!/^0\.\d\./u.test(version)) return;
  throw new KvorumError(
    'ERR_WRONG_PROTOCOL',
    `${endpoint} runs Kvorum ${version}, but this version works only with 0.10.0 or newer: upgrade the ` +
      'cluster to 0.10.0 first, or stop all its nodes and start the new version on their data',
  );
}

/** Seconds or a date (RFC 9110 §10.2.3), in milliseconds; at most 0 for none. */
export function retryAfterOf({ headers }: AnswerHead): number {
  const header = headers.get('retry-after') ?? '0';
  return (/^\d+$/u.test(header) ? Number(header) * 1000 : Date.parse(header) - Date.now()) || 0;
}

interface Process {
  readonly env?: Readonly<Record<string, string | undefined>>;
  readonly execArgv?: readonly string[];
  readonly versions?: { readonly bun?: string; readonly deno?: string };
}

/**
 * Returns an addition to the message of an outage that names the proxy from the environment, or ''.
 * Bun always uses that proxy, and Node.js on request. Deno would ask for the permission to read it.
 */
export function proxyNote(endpoint: string): string {
  const { env, execArgv, versions } = (globalThis as { readonly process?: Process }).process ?? {};
  if (!env || versions?.deno) return '';
  const isUsed =
    versions?.bun ||
    env['NODE_USE_ENV_PROXY'] === '1' ||
    `${execArgv?.join()}${env['NODE_OPTIONS']}`.includes('--use-env-proxy');
  const name = `${endpoint.split(':')[0]}_proxy`;
  const proxy = isUsed && (env[name] ?? env[name.toUpperCase()]);
  // The address may have a password.
  return proxy ? ` (the environment has the proxy ${proxy.replace(/^.*@/u, '')}: see NO_PROXY)` : '';
}
