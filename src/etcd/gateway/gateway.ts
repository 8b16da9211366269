/** Routes etcd's requests in HTTP/1.1: the gateway at `/v3/`, `/version` and `/health`. */
import type { IncomingMessage, ServerResponse } from 'node:http';

import type { Applicant, GateRoute } from '../../api/api-gate.ts';
import { replicaStatusOf } from '../../api/replica-status.ts';
import { KvorumError } from '../../errors.ts';
import { METHODS, type MethodName } from '../methods.ts';
import type { Endpoint, ServerState } from '../serving/server-state.ts';
import { CLUSTER_VERSION, SERVER_VERSION } from '../version.ts';
import { GatewayCall, sendText } from './gateway-call.ts';
import { BETA_PREFIX, GATEWAY_PREFIX } from './paths.ts';

const PLAIN_TEXT = 'text/plain; charset=utf-8';

/** Methods that older clients call below `kv/`. */
const ALSO_BELOW_KV: ReadonlySet<string> = new Set(['LeaseRevoke', 'LeaseTimeToLive', 'LeaseLeases']);

/** Time within which a healthy node completes a linearizable read. */
const HEALTH_TIMEOUT_MS = 1000;

/** No limit holds for a probe, so it never waits. */
const PROBE: Applicant = { maxWaitMs: 0, heldBytes: 0, onTurn: () => undefined };

interface Answer {
  readonly status: number;
  readonly type: string;
  readonly text: string;
}

export class Gateway {
  readonly #server: ServerState;
  readonly #endpoints = new Map<string, Endpoint>();
  readonly #routes: Readonly<Record<'version' | 'health' | 'unknown', GateRoute>>;
  /** Read that all health checks of the moment share, because they need no token. */
  #reading: Promise<boolean> | null = null;

  constructor(server: ServerState) {
    this.#server = server;
    for (const [name, spec] of Object.entries(METHODS)) {
      if (spec.path === '') continue;
      const endpoint = server.endpoint(name as MethodName, spec, GATEWAY_PREFIX + spec.path);
      this.#endpoints.set(GATEWAY_PREFIX + spec.path, endpoint);
      if (ALSO_BELOW_KV.has(name)) this.#endpoints.set(`${GATEWAY_PREFIX}kv/${spec.path}`, endpoint);
    }
    const route = (method: string, path: string): GateRoute => server.gate.route({ method, path, class: 'probe' });
    this.#routes = { version: route('GET', '/version'), health: route('GET', '/health'), unknown: route('', '/v3/*') };
  }

  answer(request: IncomingMessage & { originalUrl?: string }, response: ServerResponse): void {
    const { url = '', originalUrl = url, method } = request;
    const path = url.startsWith(BETA_PREFIX) ? GATEWAY_PREFIX + url.slice(BETA_PREFIX.length) : url;
    const endpoint = this.#endpoints.get(path);
    const isProbe = !path.startsWith(GATEWAY_PREFIX);
    if (endpoint !== undefined && method === 'POST') {
      new GatewayCall(this.#server, endpoint, request, response).begin();
    } else if (!isProbe || (method !== 'GET' && method !== 'HEAD')) {
      const isKnown = isProbe || endpoint !== undefined;
      const [status, text] = isKnown ? [405, 'Method Not Allowed\n'] : [404, 'Not Found\n'];
      void this.#answerPlainly(this.#routes.unknown, response, () => ({ status, type: PLAIN_TEXT, text }));
    } else if (path === '/version') {
      const text = JSON.stringify({ etcdserver: SERVER_VERSION, etcdcluster: CLUSTER_VERSION });
      void this.#answerPlainly(this.#routes.version, response, () => ({ status: 200, type: 'application/json', text }));
    } else {
      const query = new URLSearchParams(originalUrl.split('?')[1]);
      void this.#answerPlainly(this.#routes.health, response, () => this.#health(query));
    }
  }

  /** Answers a request that is no call. Never rejects. */
  async #answerPlainly(
    route: GateRoute,
    response: ServerResponse,
    find: () => Answer | Promise<Answer>,
  ): Promise<void> {
    const { req: message } = response;
    const pass = route.enter({ socket: message.socket, headers: message.headers, token: undefined, message });
    const { refusal } = pass;
    if (refusal === null) pass.takeSlot(PROBE);
    const { status, type, text } =
      refusal === null ? await find() : { status: refusal.status, type: PLAIN_TEXT, text: `${refusal.message}\n` };
    sendText(this.#server.gate, response, status, type, text);
    pass.finish(status, refusal);
  }

  async #health(query: URLSearchParams): Promise<Answer> {
    const reason = await this.#whyUnhealthy(query.getAll('exclude'), query.get('serializable') === 'true');
    const text = JSON.stringify({ health: String(reason === ''), reason });
    return { status: reason === '' ? 200 : 503, type: PLAIN_TEXT, text };
  }

  /**
   * Returns '' for a healthy node. `excluded`: alarms that do not count. `isLiveness`: only the
   * process counts, because a supervisor restarts it otherwise.
   */
  async #whyUnhealthy(excluded: readonly string[], isLiveness: boolean): Promise<string> {
    const { node } = this.#server.gate;
    if (replicaStatusOf(node)?.isFull === true && !excluded.includes('NOSPACE')) return 'ALARM NOSPACE';
    const { ready, checks } = node.readiness();
    const failed = checks.find(({ name, ok }) => !ok && (!isLiveness || name === 'running'));
    if (failed !== undefined) return failed.name === 'leader' ? 'RAFT NO LEADER' : `${failed.name}: ${failed.detail}`;
    if (isLiveness || (ready && (await (this.#reading ??= this.#canRead())))) return '';
    return 'RANGE ERROR: a linearizable read has failed';
  }

  async #canRead(): Promise<boolean> {
    const { node, logger } = this.#server.gate;
    try {
      await node.get('health', { timeoutMs: HEALTH_TIMEOUT_MS });
      return true;
    } catch (error) {
      // An agent may lack the permission, which only a working member can tell it.
      if (KvorumError.is(error, 'ERR_FORBIDDEN')) return true;
      logger?.debug({ err: error }, 'health check failed');
      return false;
    } finally {
      this.#reading = null;
    }
  }
}
