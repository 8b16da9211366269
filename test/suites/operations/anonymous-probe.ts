/** AnonymousProbe calls all members of a site without a token, all the time. */
import { readFileSync } from 'node:fs';
import { Agent, request } from 'node:https';
import path from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';

import type { ProductionSite } from './production-site.ts';

const PAUSE_MS = 40;
const TIMEOUT_MS = 5000;
const OPEN_POLICY = JSON.stringify({ open: true, principals: {} });

/** A stale read and the metrics need no leader, so they would show a gap first. */
const CALLS = [
  ['GET', '/v1/kv/orders/probe?consistency=stale'],
  ['PUT', '/v1/kv/orders/probe', '"written"'],
  ['GET', '/metrics'],
  ['POST', '/v1/leases', '{}'],
  ['GET', '/v1/kv/orders/probe'],
  ['PUT', '/v1/access', OPEN_POLICY],
  ['GET', '/v1/snapshot'],
] as const;
/** Refused for good, or because the member cannot answer yet. */
const REFUSALS: readonly number[] = [401, 403, 503, 504];

export class AnonymousProbe {
  /** Number of the answers by their status. */
  readonly answers = new Map<number, number>();
  /** Calls that were not refused. */
  readonly served: string[] = [];
  readonly #agent: Agent;
  readonly #loops: Promise<unknown>;
  #isClosed = false;

  /** Needs ca.crt, but no running member. */
  constructor(site: ProductionSite) {
    this.#agent = new Agent({ keepAlive: true, ca: readFileSync(path.join(site.home, 'ca.crt')) });
    this.#loops = Promise.all(site.urls.map((url) => this.#probe(url)));
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#agent.destroy();
    await this.#loops;
  }

  async #probe(url: string): Promise<void> {
    for (let count = 0; !this.#isClosed; count++) {
      const [method, target, body] = CALLS[count % CALLS.length]!;
      const status = await this.#call(method, url + target, body);
      if (status !== null) this.answers.set(status, (this.answers.get(status) ?? 0) + 1);
      if (status !== null && !REFUSALS.includes(status)) this.served.push(`${method} ${url}${target}: ${status}`);
      await delay(PAUSE_MS);
    }
  }

  /** Resolves with null if no member answers there. */
  #call(method: string, url: string, body: string | undefined): Promise<number | null> {
    return new Promise((resolve) => {
      const headers = body === undefined ? {} : { 'content-type': 'application/json' };
      const options = { method, headers, agent: this.#agent, signal: AbortSignal.timeout(TIMEOUT_MS) };
      const sent = request(url, options, (response) =>
        resolve(response.on('error', () => undefined).resume().statusCode!),
      );
      sent.on('error', () => resolve(null)).end(body);
    });
  }
}
