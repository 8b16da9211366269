/**
 * Builds the fastify application from the route table.
 *
 * Routers normalize paths, and a key in a path must not change. So the router never sees a key:
 * `rewriteUrl` replaces every key by `/v1/kv/:key`, and the request context reads the key from the
 * original target. `rewriteUrl` also removes the query, which query.ts parses. Bodies are read by
 * the request context, because most of them are values and not JSON. So on the hot path fastify
 * only routes.
 */
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';

import fastify from 'fastify';
import type { FastifyInstance, HTTPMethods } from 'fastify';

import { KvorumError } from '../errors.ts';
import { unknownPath } from './problem.ts';
import type { KvorumNode } from '../api/kvorum-node.ts';
import { answerClientError } from './client-error.ts';
import { GuestPort } from './guest/guest-port.ts';
import { docsPageOf } from './openapi/docs-page.ts';
import { RequestContext } from './request/request-context.ts';
import { KEY_PREFIX } from './request/key-path.ts';
import { withoutTildes } from './request/name-path.ts';
import { openApiOf } from './openapi/openapi.ts';
import { headersTimeoutOf, maxHeaderBytes, type ServeOptions } from './options.ts';
import { isStream } from './request/route.ts';
import type { RouteRules } from './request/route-rules.ts';
import { methodsOf, ROUTES } from './routes/routes.ts';
import { ServerContext, type Documents } from './server-context.ts';

type RoutedRequest = IncomingMessage & { originalUrl?: string };

/** Version of the API in the OpenAPI document. */
export const API_VERSION = '1.0.0';

const WITH_BODY: readonly HTTPMethods[] = ['PUT', 'POST', 'DELETE', 'PATCH', 'OPTIONS'];
const ABSOLUTE_FORM = /^https?:\/\/[^/?#]*/iu;

/** Builds an application that serves `node`. It does not listen yet. */
export function createApp(
  node: KvorumNode,
  options: ServeOptions,
): { app: FastifyInstance; serverContext: ServerContext; guestPort: GuestPort | null } {
  const serverContext = new ServerContext(node, options, documents());
  const app = fastify({
    logger: false,
    requestIdHeader: false,
    genReqId: () => '',
    exposeHeadRoutes: false,
    // While the node closes, the request context answers with a problem.
    return503OnClosing: false,
    rewriteUrl,
    // Without these, fastify loads its compilers for schemas, which no route uses.
    schemaController: { compilersFactory: { buildValidator: noCompiler, buildSerializer: noCompiler } },
    // Handlers check the length of names, because they know the limits.
    routerOptions: { maxParamLength: maxHeaderBytes(node.limits) },
    // Longer than any call can take: a client that is idle for this time is gone.
    connectionTimeout: 150_000,
    // Longer than the 60 s after which usual proxies close an idle connection.
    keepAliveTimeout: 72_000,
    requestTimeout: options.requestTimeoutMs ?? 30_000,
    http: {
      maxHeaderSize: maxHeaderBytes(node.limits),
      headersTimeout: headersTimeoutOf(options),
      connectionsCheckingInterval: options.timeoutCheckMs ?? 1000,
      // Checked by the request context, which answers with a problem.
      requireHostHeader: false,
      noDelay: true,
    },
    clientErrorHandler: (error: NodeJS.ErrnoException, socket: Socket) =>
      answerClientError(serverContext, error, socket),
    frameworkErrors: (_error, request, reply) => {
      // Only the router reports errors here: it cannot decode the escapes of a path.
      open(serverContext, NOT_FOUND, request.raw, reply.raw).begin((context) =>
        context.fail(new KvorumError('ERR_INVALID_ARGUMENT', 'the path is not percent-encoded UTF-8')),
      );
    },
  });

  // The request context reads bodies, so fastify must not expect any.
  for (const method of WITH_BODY) app.addHttpMethod(method, { hasBody: false, overrideExisting: true });

  for (const route of ROUTES) {
    for (const method of methodsOf(route)) {
      const served = {
        ...route,
        isStream: isStream(route),
        metrics: serverContext.metrics.of({ method, path: route.path }),
      };
      if (method === route.method) serverContext.routes.set(route.operationId, served);
      const { priorityTarget } = route;
      const urgent = priorityTarget && { ...served, isPriority: true };
      app.route({
        method,
        url: route.path.replaceAll(/\{(\w+)\}/gu, ':$1'),
        handler: (request, reply) => {
          const rules = priorityTarget?.test(request.originalUrl) === true ? urgent! : served;
          new RequestContext(serverContext, rules, request.raw, reply.raw).begin(route.handle);
        },
      });
    }
  }
  const guestPort = options.guest === undefined ? null : new GuestPort(app.server, serverContext, options.guest);
  app.setNotFoundHandler((request, reply) => answerNoRoute(serverContext, guestPort, request.raw, reply.raw));
  app.addHook('onClose', (_app, done) => {
    serverContext.close();
    done();
  });
  watchConnections(app, serverContext, guestPort);
  return { app, serverContext, guestPort };
}

function noCompiler(): never {
  throw new Error('routes have no schemas for fastify: query.ts and body.ts parse requests');
}

/** Returns the path for the router. */
function rewriteUrl(request: RoutedRequest): string {
  let target = request.url ?? '/';
  if (target.charCodeAt(0) !== 0x2f) {
    // RFC 9112 §3.2.2: a server also accepts the absolute form, which proxies send.
    target = target.replace(ABSOLUTE_FORM, '');
    if (!target.startsWith('/')) target = `/${target}`;
    request.originalUrl = target;
  }
  const query = target.indexOf('?');
  if (query !== -1 && target.includes('nameEncoding=', query))
    request.originalUrl = target = withoutTildes(target, query);
  if (target.startsWith(KEY_PREFIX)) return '/v1/kv/:key';
  return query === -1 ? target : target.slice(0, target.indexOf('?'));
}

const NOT_FOUND: RouteRules = { open: true, always: false, mutating: false };

function open(
  serverContext: ServerContext,
  route: RouteRules,
  request: IncomingMessage,
  response: ServerResponse,
): RequestContext {
  return new RequestContext(serverContext, { ...route, metrics: serverContext.metrics.none }, request, response);
}

/**
 * Answers 404, 405 if other methods have a route, or a CORS preflight request. Passes other
 * requests for a path of the guest on.
 */
function answerNoRoute(
  serverContext: ServerContext,
  guestPort: GuestPort | null,
  request: IncomingMessage,
  response: ServerResponse,
): void {
  const path = request.url ?? '/';
  const methods: string[] = ROUTES.filter((route) => PATTERNS.get(route.path)!.test(path)).flatMap(methodsOf);
  const preflight =
    request.method === 'OPTIONS' &&
    'access-control-request-method' in request.headers &&
    serverContext.corsOf(request) !== null;
  if (guestPort?.hasPath(path) === true) {
    if (!preflight) {
      guestPort.answer(request, response);
      return;
    }
    methods.push('GET', 'POST');
  }
  // A browser sends no credentials with a preflight.
  const route = { ...NOT_FOUND, open: preflight || !path.startsWith('/v1/') };
  open(serverContext, route, request, response).begin((context) => answerMethods(context, methods, preflight));
}

function answerMethods(context: RequestContext, methods: readonly string[], preflight: boolean): void {
  if (methods.length === 0) {
    const isNamed = NAMED.test(context.request.url ?? '');
    const advice = isNamed ? '. If a proxy has decoded %2F in a name, use nameEncoding=tilde' : '';
    context.fail(unknownPath(`; /docs lists all resources${advice}`));
    return;
  }
  const allow = methods.join(', ');
  if (preflight) {
    context.reply.sendNothing(204, context.server.preflightHeaders(allow));
    return;
  }
  const error = new KvorumError('ERR_METHOD_NOT_ALLOWED', `this resource supports only ${allow}`, {
    details: { allow: methods },
  });
  context.fail(error, ['Allow', allow]);
}

/** Paths with more than one segment where a name stands. */
const NAMED = /^\/v1\/(?:locks|elections|barriers|counters|services|shards|dht\/\w+)\/.*\//u;

/** Patterns of paths after `rewriteUrl`, where every parameter is a single segment. */
const PATTERNS: ReadonlyMap<string, RegExp> = new Map(
  ROUTES.map(({ path }) => [
    path,
    new RegExp(`^${path.replaceAll('.', '\\.').replaceAll(/\{\w+\}/gu, '[^/]*')}$`, 'u'),
  ]),
);

function watchConnections(app: FastifyInstance, serverContext: ServerContext, guestPort: GuestPort | null): void {
  const { server } = app;
  // A client may close its sending side after the request, and still read the answer.
  (server as Server & { httpAllowHalfOpen: boolean }).httpAllowHalfOpen = true;
  // Not `server.maxConnections`, which counts only one of the addresses (server.ts).
  server.on('connection', (socket: Socket) => {
    if (serverContext.limiter.connections.add(socket)) guestPort?.take(socket);
  });
  // The request context sends "100 Continue" only if it reads the body.
  server.on('checkContinue', (request: IncomingMessage, response: ServerResponse) => {
    server.emit('request', request, response);
  });
  // Unknown expectations are ignored, which RFC 9110 §10.1.1 allows.
  server.on('checkExpectation', (request: IncomingMessage, response: ServerResponse) => {
    server.emit('request', request, response);
  });
}

function documents(): Documents {
  let openapi: string | null = null;
  let page: string | null = null;
  return {
    get openapi() {
      return (openapi ??= JSON.stringify(openApiOf(ROUTES, API_VERSION)));
    },
    get page() {
      return (page ??= docsPageOf(openApiOf(ROUTES, API_VERSION)));
    },
  };
}
