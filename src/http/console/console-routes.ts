/** Routes of the web console: the page, and the files that it loads. They contain no data. */
import { KvorumError } from '../../errors.ts';
import type { MemberInfo } from '../../api/members.ts';
import { consoleFiles, type ConsoleFiles } from './console-files.ts';
import type { RequestContext } from '../request/request-context.ts';
import type { Route } from '../request/route.ts';

const FILES = '/console/';
const HTML = 'text/html; charset=utf-8';

function page(context: RequestContext): void {
  context.query({});
  const files = filesOf(context);
  // Programs get the redirect: the page is of no use to them.
  if (files === null || !/\btext\/html\b/iu.test(context.request.headers.accept ?? '')) {
    const body = Buffer.from('The HTTP API is described at /docs, for programs at /openapi.json.\n');
    const headers = ['Location', '/docs', 'Content-Type', 'text/plain; charset=utf-8', 'Vary', 'Accept'];
    context.reply.send(302, [...headers, 'X-Content-Type-Options', 'nosniff'], null, body);
    return;
  }
  if (files.isOutdated) {
    const message =
      'web console is older than its sources; run "node scripts/build-console.ts" and start the node again';
    context.server.logger?.warn({}, message);
  }
  const policy = policyOf(context.server.node.cluster().members);
  const headers = ['Content-Type', HTML, 'Content-Security-Policy', policy, 'Vary', 'Accept'];
  headers.push('X-Content-Type-Options', 'nosniff', 'Referrer-Policy', 'no-referrer', 'X-Frame-Options', 'DENY');
  context.reply.send(200, headers, null, Buffer.from(files.page, 'utf8'));
}

function file(context: RequestContext): void {
  context.query({});
  const found = filesOf(context)?.files.get(context.segment(FILES));
  if (found === undefined) throw new KvorumError('ERR_NOT_FOUND', 'no such file; reload the page');
  const { type, bytes, gzipped } = found;
  const headers = ['Content-Type', type, 'X-Content-Type-Options', 'nosniff', 'Vary', 'Accept-Encoding'];
  const accepted = context.request.headers['accept-encoding'] ?? '';
  const isGzipped = gzipped !== null && /\bgzip\b(?!\s*;\s*q=0(?:\.0*)?\s*(?:,|$))/iu.test(accepted);
  if (isGzipped) headers.push('Content-Encoding', 'gzip');
  context.reply.send(200, headers, null, isGzipped ? gzipped : bytes);
}

function filesOf({ server }: RequestContext): ConsoleFiles | null {
  return server.options.console === false ? null : consoleFiles();
}

/**
 * Content security policy of the page. It may load its own files, and call this node and the other
 * members, where it continues after this node has failed.
 */
function policyOf(members: readonly MemberInfo[]): string {
  const addresses = members
    .filter(({ role, http }) => role !== 'agent' && http !== null && URL.canParse(http))
    .map(({ http }) => new URL(http!))
    .filter(({ origin }) => /^https?:\/\/[\w.:[\]-]+$/u.test(origin))
    .map(sourceOf);
  return [
    "default-src 'none'",
    "script-src 'self'",
    "style-src 'self'",
    "font-src 'self'",
    "img-src 'self' data:",
    ["connect-src 'self'", ...new Set(addresses)].join(' '),
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
  ].join('; ');
}

/**
 * Returns the narrowest source that allows a URL. The grammar of CSP 3 has neither IPv6 addresses
 * nor underscores, so only a wildcard with the port of the URL allows such a host.
 */
function sourceOf({ protocol, hostname, port }: URL): string {
  const host = /^[a-z0-9.-]+$/u.test(hostname) ? hostname : '*';
  return `${protocol}//${host}${port === '' ? '' : `:${port}`}`;
}

/** The page also loads under overload: it is needed most then, and costs little. */
const COMMON = { method: 'GET', tag: 'operations', query: {}, open: true, always: true, mutating: false } as const;

export const CONSOLE_ROUTES: readonly Route[] = [
  {
    ...COMMON,
    operationId: 'root',
    path: '/',
    summary: 'Web console',
    description:
      'For browsers. Requests that do not accept HTML are redirected to `/docs`, and so are all with --console off.',
    answers: {
      200: { description: 'HTML page', content: [{ type: 'text/html' }] },
      302: { description: 'See /docs', content: [{ type: 'text/plain' }], headers: { Location: '/docs' } },
    },
    errors: [],
    linkable: true,
    handle: page,
  },
  {
    ...COMMON,
    operationId: 'consoleFile',
    path: '/console/{file}',
    summary: 'Files of the web console',
    description: 'Scripts, styles and fonts that the page loads. A name contains the hash of its file.',
    answers: { 200: { description: 'The file', content: [{ type: '*/*' }] } },
    errors: ['ERR_NOT_FOUND'],
    cache: 'immutable',
    handle: file,
  },
];
