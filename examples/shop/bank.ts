/**
 * Simulated bank. It knows idempotency keys, as real ones do, and sometimes closes the connection
 * after it has charged: the caller cannot know whether the money has moved.
 */
import { createServer } from 'node:http';
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';

export interface Booking {
  readonly order: string;
  /** In cents; negative for a refund. */
  readonly amount: number;
}

/** Share of the answers that get lost. */
const LOST_ANSWERS = 0.1;
/** Share of the charges that the bank declines. */
const DECLINED = 0.03;
const LATENCY_MS = 20;

export class Bank {
  /** Idempotency key → answer. */
  readonly #answers = new Map<string, { readonly status: number; readonly body: object }>();
  readonly bookings: Booking[] = [];
  /** Orders whose charges are never declined. */
  readonly guaranteed = new Set<string>();
  /** Orders whose charges are always declined. */
  readonly declined = new Set<string>();
  /** Orders whose refunds are refused. */
  readonly closedAccounts = new Set<string>();
  #mayAnswer: Promise<void> = Promise.resolve();
  readonly #random: () => number;
  readonly #server: Server;

  constructor(random: () => number) {
    this.#random = random;
    this.#server = createServer((request, response) => void this.#answer(request, response));
  }

  async listen(): Promise<string> {
    await new Promise<void>((resolve) => this.#server.listen(0, '127.0.0.1', resolve));
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** Books as usual, and answers only after a call of the returned function. */
  delayAnswers(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#mayAnswer = promise;
    return resolve;
  }

  close(): void {
    this.#server.close();
    this.#server.closeAllConnections();
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    let text = '';
    for await (const chunk of request) text += String(chunk);
    const key = request.headers['idempotency-key'];
    if (typeof key !== 'string') {
      response.writeHead(400).end('{"message":"the header Idempotency-Key is missing"}');
      return;
    }
    const answer = this.#answers.get(key) ?? this.#book(request.url ?? '', JSON.parse(text) as Booking);
    this.#answers.set(key, answer);
    await new Promise((resolve) => setTimeout(resolve, LATENCY_MS));
    await this.#mayAnswer;
    if (this.#random() < LOST_ANSWERS) {
      request.socket.destroy();
      return;
    }
    response.writeHead(answer.status, { 'content-type': 'application/json' }).end(JSON.stringify(answer.body));
  }

  #book(url: string, { order, amount }: Booking): { readonly status: number; readonly body: object } {
    const isDeclined =
      url === '/charges' && ((this.#random() < DECLINED && !this.guaranteed.has(order)) || this.declined.has(order));
    if (isDeclined) return { status: 402, body: { message: 'card declined' } };
    if (url === '/refunds' && this.closedAccounts.has(order)) {
      return { status: 402, body: { message: 'the account is closed' } };
    }
    this.bookings.push({ order, amount: url === '/refunds' ? -amount : amount });
    return { status: 200, body: { amount } };
  }
}
