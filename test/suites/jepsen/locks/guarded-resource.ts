/**
 * Resource that a lock guards, outside of the cluster. Clients write to it over HTTP, by
 * `PUT /NAME` with the headers `Fencing-Token` and `Holder`. It accepts a write only if its token
 * is at least the highest one so far (Kleppmann, "How to do distributed locking", 2016), and logs
 * all requests in order.
 */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';

import { callNode } from '../http-client.ts';

export interface GuardedWrite {
  readonly name: string;
  readonly token: number;
  readonly holder: string;
  readonly accepted: boolean;
}

export class GuardedResource {
  readonly writes: GuardedWrite[] = [];
  /** False: every write is accepted, as in a service without fencing tokens. */
  readonly #checks: boolean;
  readonly #highest = new Map<string, number>();
  readonly #server: Server;

  private constructor(checks: boolean) {
    this.#checks = checks;
    this.#server = createServer((request, response) => this.#answer(request, response));
  }

  static async open({ checks = true }: { readonly checks?: boolean } = {}): Promise<GuardedResource> {
    const resource = new GuardedResource(checks);
    await new Promise<void>((resolve) => resource.#server.listen(0, '127.0.0.1', resolve));
    resource.#server.unref();
    return resource;
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** Status 200: accepted. 409: the token is older than an earlier one. */
  write(name: string, token: number, holder: string): boolean {
    const highest = this.#highest.get(name) ?? 0;
    const accepted = !this.#checks || token >= highest;
    this.#highest.set(name, Math.max(highest, token));
    this.writes.push({ name, token, holder, accepted });
    return accepted;
  }

  /**
   * Errors in the log of accepted writes: decreasing tokens, interleaved sections, one token of two
   * holders.
   */
  problems(): string[] {
    return problemsOf(this.writes);
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  #answer(request: IncomingMessage, response: ServerResponse): void {
    const name = decodeURIComponent((request.url ?? '/').slice(1));
    const token = Number(request.headers['fencing-token']);
    const holder = String(request.headers['holder']);
    request.resume();
    request.on('end', () => {
      response.statusCode = Number.isSafeInteger(token) && this.write(name, token, holder) ? 200 : 409;
      response.end();
    });
  }
}

export function problemsOf(writes: readonly GuardedWrite[]): string[] {
  const problems: string[] = [];
  const last = new Map<string, GuardedWrite>();
  for (const write of writes) {
    if (!write.accepted) continue;
    const before = last.get(write.name);
    last.set(write.name, write);
    if (before === undefined || (before.token === write.token && before.holder === write.holder)) continue;
    if (write.token > before.token) continue;
    const both = `token ${write.token} of ${write.holder} after token ${before.token} of ${before.holder}`;
    problems.push(`${write.name} took a write with ${both}`);
  }
  return problems;
}

const DEADLINE_MS = 10_000;

/** Write of a holder; null if its outcome is unknown. */
export async function writeTo(url: string, name: string, token: number, holder: string): Promise<boolean | null> {
  const answer = await callNode(url, {
    method: 'PUT',
    path: `/${encodeURIComponent(name)}`,
    headers: { 'fencing-token': String(token), holder },
    deadlineMs: DEADLINE_MS,
  });
  if (answer.type !== 'answer') return null;
  return answer.status === 200;
}
