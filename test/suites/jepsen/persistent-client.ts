/**
 * Clients that retry until the outcome of a write is known. They send the same request with the
 * same Idempotency-Key to one node after the other, and no node may apply it twice.
 */
import { setTimeout as delay } from 'node:timers/promises';

import { callNode, type NodeAnswer } from './http-client.ts';
import { CLIENT_DEADLINE_MS, EXCUSES, json, notDone, problemOf, SERVER_TIMEOUT_MS, type NotDone } from './kv-client.ts';
import type { LabNode } from '../../../src/lab/types.ts';

export interface Request {
  readonly method: 'GET' | 'PUT' | 'DELETE' | 'POST';
  /** Encoded path. */
  readonly path: string;
  /** Default: no body. */
  readonly json?: unknown;
  readonly text?: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** Error codes that count as answers. */
  readonly answers?: readonly string[];
  /** Additional time for the node, because the request waits in a queue there. */
  readonly waitMs?: number;
}

/** `code`: error code that counts as an answer; null for success. */
export interface Told {
  readonly type: 'told';
  readonly code: string | null;
  readonly body: Readonly<Record<string, unknown>>;
  readonly headers: Readonly<Record<string, string | string[] | undefined>>;
}

const GIVE_UP_MS = 15_000;
const BETWEEN_MS = 150;
/**
 * One of so many answered writes loses its answer, so that a write that was applied is sent again.
 */
const LOSE_EVERY = 12;

/** Counts the keys of all clients of this process. */
let keys = 0;

export class PersistentClient {
  /** Number of answers that the cluster had stored for an earlier request. */
  replays = 0;
  /** Number of requests that were repeated because their outcome was unknown. */
  retries = 0;
  readonly #nodes: readonly LabNode[];

  constructor(nodes: readonly LabNode[]) {
    this.#nodes = nodes;
  }

  /** Sends one attempt. Throws ContractError. */
  async ask(target: LabNode, request: Request, signal: AbortSignal): Promise<Told | NotDone> {
    const answer = await send(target, request, {}, signal);
    return told(answer, request);
  }

  /**
   * Repeats a write until its outcome is known, or until the time is over. Some answers are
   * discarded on purpose.
   */
  async insist(first: LabNode, request: Request, signal: AbortSignal): Promise<Told | NotDone> {
    const number = ++keys;
    const header = { 'idempotency-key': `lab-${process.pid}-${number}` };
    let isLost = number % LOSE_EVERY === 0;
    const giveUpAt = performance.now() + GIVE_UP_MS + (request.waitMs ?? 0);
    let unknown: NotDone | null = null;
    for (let turn = this.#nodes.indexOf(first); ; turn++) {
      const target = this.#nodes[turn % this.#nodes.length] ?? first;
      const answer = await send(target, request, header, signal);
      const result = isLost ? LOST : told(answer, request);
      isLost = false;
      if (result.type === 'told') {
        if (result.headers['idempotency-replayed'] === 'true') this.replays++;
        return result;
      }
      // A refusal does not tell the outcome of earlier attempts.
      if (result.type === 'unknown') unknown = result;
      if (performance.now() > giveUpAt || signal.aborted) return { ...(unknown ?? result), couldFailOver: true };
      this.retries++;
      await delay(BETWEEN_MS, undefined, { signal }).catch(() => undefined);
    }
  }
}

const LOST: NotDone = { type: 'unknown', error: 'the answer was lost' };

async function send(
  target: LabNode,
  request: Request,
  more: Readonly<Record<string, string>>,
  signal: AbortSignal,
): Promise<NodeAnswer> {
  const { method, path, json: value, text, headers = {}, waitMs = 0 } = request;
  const body = value === undefined ? text : JSON.stringify(value);
  const type = value === undefined ? (text === undefined ? null : 'text/plain') : 'application/json';
  return await callNode(target.url, {
    method,
    path: `${path}${path.includes('?') ? '&' : '?'}timeout=${SERVER_TIMEOUT_MS}ms`,
    headers: { ...(type === null ? {} : { 'content-type': type }), ...headers, ...more },
    ...(body === undefined ? {} : { body }),
    deadlineMs: CLIENT_DEADLINE_MS + waitMs,
    signal,
  });
}

function told(answer: NodeAnswer, { method, path, answers = [] }: Request): Told | NotDone {
  const what = `${method} ${path}`;
  if (answer.type !== 'answer') return notDone(answer, what);
  const { status, headers } = answer;
  if (status === 200 || status === 201) {
    const isJson = headers['content-type']?.startsWith('application/json') === true;
    const body = (isJson ? json(answer, what) : {}) as Told['body'];
    return { type: 'told', code: null, body, headers };
  }
  const problem = problemOf(answer, what);
  if (!EXCUSES.has(problem.code) && answers.includes(problem.code)) {
    return { type: 'told', code: problem.code, body: problem as unknown as Told['body'], headers };
  }
  return notDone(answer, what);
}
