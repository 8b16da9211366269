/**
 * Calls the cluster: first the node that served the page, and other members when it fails. The page
 * goes on at the next member after a network error, after ERR_CLOSED, and when a stream is silent.
 */
import { signal } from '@preact/signals';

import { REAL_ENVIRONMENT } from '../../src/base/environment.ts';
import { baseUrlOf, HttpLink } from '../../src/client/transport/http-link.ts';
import { networkError } from '../../src/client/transport/problem.ts';
import type { HttpRequest } from '../../src/client/transport/http-link.ts';
import { EventStream, type ServerSentEvent } from '../../src/client/transport/event-stream.ts';
import { KvorumError } from '../../src/errors.ts';
import { isLoopbackHost, isWildcardHost } from '../../src/base/hosts.ts';
import type { Member } from '../state/types.ts';

export interface Answer<T> {
  readonly data: T;
  /** Revision of the store that the answer shows. */
  readonly revision: number;
  readonly headers: Headers;
}

export interface CallOptions {
  /** The request changes nothing. An idempotency key would make the cluster write it to its log. */
  readonly isRead?: true;
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number;
}

export interface LinkState {
  /** `refused`: every member answers, and none of them is ready. `lost`: no member answers. */
  readonly phase: 'connected' | 'reconnecting' | 'refused' | 'lost';
  /** Name of the member that answered last. */
  readonly servedBy: string | null;
  /** Address of this member. */
  readonly base: string;
  readonly roundTripMs: number | null;
}

/** Time for one member to answer, before the next one is asked. */
const ATTEMPT_MS = 6000;
/** Nodes send something every 10 s. */
const IDLE_MS = 12_000;
/** Time for a stream to begin. */
const OPEN_MS = 3000;
/** Time without a try after the node that served the page has failed. */
const HOME_REST_MS = 15_000;
/** Pause after all members have failed in a row, ms. */
const PAUSES_MS = [250, 500, 1000, 2000] as const;

export class Connection {
  /** Address of the node that served the page. */
  readonly home: string;
  readonly state;
  /** True while a proxy in front of that node wants the user to sign in again. */
  readonly needsSignIn = signal(false);
  #token: string | null;
  #links: HttpLink<Response>[];
  #at = 0;
  /** Id of the last event of each stream, by path. */
  readonly #lastIds = new Map<string, string>();
  /** Failures since the last answer. */
  #failures = 0;
  /** Consecutive failures that were answers of a node, such as 503. */
  #refusals = 0;
  #homeFailedAt = -Infinity;
  /** The node that served the page has refused the last call, so it can be reached. */
  #homeRefused = false;

  constructor(home: string, token: string | null) {
    this.home = baseUrlOf(home);
    this.#token = token;
    this.#links = [this.#open(this.home)];
    this.state = signal<LinkState>({ phase: 'reconnecting', servedBy: null, base: this.home, roundTripMs: null });
  }

  setToken(token: string | null): void {
    this.#token = token;
    // The page forgets what the previous caller has seen.
    this.#lastIds.clear();
    this.#links = this.#links.map(({ base }) => this.#open(base));
  }

  /** Takes the addresses of the members, which are asked when the present one fails. */
  setMembers(members: readonly Member[]): void {
    const isLocal = isLoopbackHost(new URL(this.home).hostname);
    const homeName = this.#links[0]!.servedBy;
    const current = this.#links[this.#at]!;
    const found = members
      .filter(({ isGone }) => !isGone)
      .filter(({ role, http, name }) => role !== 'agent' && http !== null && name !== homeName)
      .toSorted((a, b) => Number(a.health !== 'alive') - Number(b.health !== 'alive'))
      .map(({ http }) => safeBase(http!, isLocal))
      .filter((base) => base !== null && base !== this.home);
    const links = [
      this.#links[0]!,
      ...found.map((base) => this.#links.find((link) => link.base === base) ?? this.#open(base!)),
    ];
    if (!links.includes(current)) links.push(current);
    this.#links = links;
    this.#at = links.indexOf(current);
  }

  /** Name of the node that served the page; null until it has answered. */
  get homeName(): string | null {
    return this.#links[0]!.servedBy;
  }

  get homeRefused(): boolean {
    return this.#homeRefused;
  }

  /**
   * Sends the next calls to the node that served the page again, unless it failed just now. Returns
   * whether they went to another member before.
   */
  goHome(): boolean {
    if (this.#at === 0 || performance.now() - this.#homeFailedAt <= HOME_REST_MS) return false;
    this.#at = 0;
    return true;
  }

  /** Returns the JSON of the answer. Rejects with a KvorumError. */
  async call<T>(request: HttpRequest, options: CallOptions = {}): Promise<Answer<T>> {
    const { response, data } = await this.#ask(request, options, async (answer) => (await answer.json()) as T);
    return { data, revision: Number(response.headers.get('x-revision') ?? 0), headers: response.headers };
  }

  /** Returns the bytes of the answer. */
  async bytes(path: string, options: CallOptions = {}): Promise<Uint8Array<ArrayBuffer>> {
    const read = async (answer: Response): Promise<Uint8Array<ArrayBuffer>> =>
      new Uint8Array(await answer.arrayBuffer());
    return (await this.#ask({ method: 'GET', path }, options, read)).data;
  }

  /**
   * Follows a stream of events until the signal aborts. Resumes after the last event, also at
   * another member, and after the last event of an earlier call for the same path. Rejects if the
   * cluster refuses the stream.
   */
  async follow(path: string, onEvent: (event: ServerSentEvent) => void, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const link = this.#links[this.#at]!;
      const ending = new AbortController();
      const stop = (): void => ending.abort();
      signal.addEventListener('abort', stop, { once: true });
      const late = setTimeout(stop, OPEN_MS);
      try {
        const lastId = this.#lastIds.get(path);
        const headers = { accept: 'text/event-stream', ...(lastId !== undefined && { 'last-event-id': lastId }) };
        const startedAt = performance.now();
        const attempt = { timeoutMs: OPEN_MS, signal: ending.signal, once: null };
        const response = await link.send({ method: 'GET', path, headers }, attempt);
        clearTimeout(late);
        this.#answered(link, performance.now() - startedAt);
        const stream = new EventStream(response.body!, {
          endpoint: link.base,
          environment: REAL_ENVIRONMENT,
          idleMs: IDLE_MS,
          abort: stop,
          parse: (event) => event,
        });
        for (let event = await stream.next(); event !== null; event = await stream.next()) {
          if (event.id !== '') this.#lastIds.set(path, event.id);
          // Other calls may have failed meanwhile, for example because the node is overloaded.
          if (this.state.value.phase !== 'connected') this.#answered(link, null);
          onEvent(event);
        }
        if (!signal.aborted) this.#failed(link, null);
      } catch (error) {
        if (signal.aborted) return;
        if (!isOfNode(error)) {
          this.#lastIds.delete(path);
          throw error;
        }
        this.#failed(link, error);
      } finally {
        clearTimeout(late);
        signal.removeEventListener('abort', stop);
      }
      await this.#pause(signal);
    }
  }

  async #ask<T>(
    request: HttpRequest,
    { signal, timeoutMs = ATTEMPT_MS, isRead }: CallOptions,
    read: (response: Response) => Promise<T>,
  ): Promise<{ readonly response: Response; readonly data: T }> {
    const once = isRead ? null : { key: crypto.randomUUID?.() ?? randomKey() };
    for (let tries = 1; ; tries++) {
      const link = this.#links[this.#at]!;
      const timer = AbortSignal.timeout(timeoutMs + 500);
      const ending = signal === undefined ? timer : AbortSignal.any([signal, timer]);
      try {
        const startedAt = performance.now();
        const response = await link.send(request, { timeoutMs, signal: ending, once });
        this.#answered(link, performance.now() - startedAt);
        return { response, data: await read(response).catch((error: unknown) => brokeOff(error, link)) };
      } catch (error) {
        if (signal?.aborted === true) throw error;
        if (!isOfNode(error)) {
          if (!(error instanceof KvorumError)) throw error;
          this.#answered(link, null);
          throw error;
        }
        this.#failed(link, error);
        if (tries > this.#links.length) throw error;
        await this.#pause(signal);
      }
    }
  }

  #open(base: string): HttpLink<Response> {
    return new HttpLink(base, {
      fetch: (url, init) => this.#fetch(base, url, init),
      token: this.#token,
      environment: REAL_ENVIRONMENT,
    });
  }

  /** Sends cookies only to the origin of the page, where a sign-in proxy needs them. */
  async #fetch(base: string, url: string, init: RequestInit): Promise<Response> {
    const privacy = { credentials: 'same-origin', referrerPolicy: 'no-referrer' } as const;
    const response = await fetch(url, { ...init, ...privacy, redirect: 'manual' });
    if (base === this.home) this.needsSignIn.value = asksForSignIn(response);
    return response;
  }

  #answered(link: HttpLink<Response>, roundTripMs: number | null): void {
    this.#failures = 0;
    this.#refusals = 0;
    const { base, servedBy } = link;
    const before = this.state.value;
    const isSame = before.phase === 'connected' && before.base === base && before.servedBy === servedBy;
    // The shortest of the last round trips: long ones contain the work of the node.
    const fastest = Math.min(roundTripMs ?? Infinity, isSame ? (before.roundTripMs ?? Infinity) * 1.05 : Infinity);
    const shown = Number.isFinite(fastest) ? fastest : null;
    this.state.value = { phase: 'connected', servedBy, base, roundTripMs: shown };
  }

  /** `error`: null for a stream that has ended. */
  #failed(link: HttpLink<Response>, error: unknown): void {
    this.#failures++;
    const isRefusal = KvorumError.is(error) && error.details['requestId'] !== undefined;
    this.#refusals = isRefusal ? this.#refusals + 1 : 0;
    if (link === this.#links[0]) {
      this.#homeFailedAt = performance.now();
      this.#homeRefused = isRefusal;
    }
    if (this.#links[this.#at] === link) this.#at = (this.#at + 1) % this.#links.length;
    const { length } = this.#links;
    const phase = this.#failures <= length ? 'reconnecting' : this.#refusals >= length ? 'refused' : 'lost';
    if (this.state.value.phase !== phase) this.state.value = { ...this.state.value, phase };
  }

  async #pause(signal?: AbortSignal): Promise<void> {
    const rounds = Math.floor(this.#failures / this.#links.length);
    if (rounds === 0 || signal?.aborted === true) return;
    const ms = PAUSES_MS[Math.min(rounds, PAUSES_MS.length) - 1]!;
    await new Promise((resolve) => setTimeout(resolve, ms));
  }
}

/** Recognizes a proxy: the API never redirects, and refuses callers with a problem document. */
function asksForSignIn({ type, status, headers }: Response): boolean {
  const isProblem = headers.get('content-type')?.startsWith('application/problem+json') === true;
  return type === 'opaqueredirect' || ([401, 403].includes(status) && !isProblem);
}

/** Throws the error of an answer that ended too early. */
function brokeOff(error: unknown, { base }: HttpLink<Response>): never {
  throw networkError(error, base, true);
}

/** True if another member may answer the same request. */
function isOfNode(error: unknown): boolean {
  return ['ERR_UNAVAILABLE', 'ERR_CLOSED', 'ERR_OVERLOADED'].some((code) =>
    KvorumError.is(error, code as 'ERR_CLOSED'),
  );
}

/** Base URL of a member if this page can reach it, else null. */
function safeBase(http: string, isLocal: boolean): string | null {
  if (!URL.canParse(http)) return null;
  const { hostname, protocol } = new URL(http);
  const isReachable = !isWildcardHost(hostname) && (isLocal || !isLoopbackHost(hostname));
  // A browser refuses http in a page that came by https.
  const isAllowed = protocol === 'https:' || (protocol === 'http:' && location.protocol === 'http:');
  return isReachable && isAllowed ? baseUrlOf(http) : null;
}

/** `crypto.randomUUID` exists only in pages that came by https or from this machine. */
function randomKey(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join('');
}
