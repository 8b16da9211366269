/** Provider is a mock of the two calls of Stripe's API that the shop makes. */
import assert from 'node:assert/strict';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { text } from 'node:stream/consumers';
import type pg from 'pg';
import { Stripe } from 'stripe';

export const SECRETS = { key: 'sk_test_mock', webhookSecret: 'whsec_mock' };
export const DECLINED = 'pm_card_chargeDeclined';

interface Payment {
  readonly order: string;
  readonly amount: number;
  refunds: number;
}

/** Resolves when the shop has accepted a webhook. */
export type Deliver = (body: string, signature: string) => Promise<unknown>;

export class Provider {
  /** All requests get status 503. */
  isDown = false;
  /** Number of requests that have got status 503. */
  refused = 0;
  readonly payments = new Map<string, Payment>();
  readonly #deliver: Deliver;
  /** By idempotency key. */
  readonly #answers = new Map<string, readonly [status: number, body: object]>();
  readonly #events: string[] = [];

  constructor(deliver: Deliver) {
    this.#deliver = deliver;
  }

  readonly handle = async (request: Request): Promise<Response> => {
    const form = new URLSearchParams(await request.text());
    if (this.isDown) {
      this.refused++;
      return Response.json({ error: { type: 'api_error', message: 'The provider is down.' } }, { status: 503 });
    }
    const key = request.headers.get('idempotency-key') ?? crypto.randomUUID();
    const known = this.#events.length;
    const isRefund = new URL(request.url).pathname === '/v1/refunds';
    const [status, body] = this.#answers.get(key) ?? (isRefund ? this.#refund(form) : this.#charge(form));
    this.#answers.set(key, [status, body]);
    // Each webhook comes early, before this answer, and twice.
    const events = this.#events.slice(known);
    await Promise.all([...events, ...events].map((event) => this.#send(event)));
    return Response.json(body, { status });
  };

  /** Like `handle`, for a server of `node:http`. */
  async serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const headers = { 'idempotency-key': String(request.headers['idempotency-key']) };
    // A killed worker may leave half a request.
    const body = await text(request).catch(() => null);
    if (body === null) return;
    const answer = await this.handle(new Request(`http://127.0.0.1${request.url}`, { method: 'POST', headers, body }));
    response.writeHead(answer.status, { 'content-type': 'application/json' }).end(await answer.text());
  }

  /** Sends all webhooks again, as a provider does hours later. */
  async repeatWebhooks(): Promise<void> {
    for (const event of this.#events) await this.#send(event);
  }

  /** Throws unless the shop and the provider agree, and only shipped orders have cost money. */
  async checkBooks(pool: pg.Pool): Promise<void> {
    const { rows } = await pool.query<{ id: string; total: number; state: string; booked: number }>(
      'select id, total, state, (select coalesce(sum(amount), 0)::int from ledger where "order" = o.id) as booked from orders o',
    );
    for (const { id, total, state, booked } of rows) {
      const payments = [...this.payments.values()].filter(({ order }) => order === id);
      const kept = payments.reduce((sum, { amount, refunds }) => sum + amount * (1 - refunds), 0);
      const due = state === 'shipped' ? total : 0;
      assert.ok(payments.length <= 1, `order ${id} was charged ${payments.length} times`);
      assert.deepEqual({ id, booked, kept }, { id, booked: due, kept: due });
    }
  }

  #charge(form: URLSearchParams): readonly [number, object] {
    if (form.get('payment_method') === DECLINED) {
      return [402, { error: { type: 'card_error', code: 'card_declined', message: 'The card was declined.' } }];
    }
    const id = `pi_${this.payments.size + 1}`;
    const [order, amount] = [form.get('metadata[order]')!, Number(form.get('amount'))];
    this.payments.set(id, { order, amount, refunds: 0 });
    const intent = { id, object: 'payment_intent', amount, status: 'succeeded', metadata: { order } };
    this.#events.push(
      JSON.stringify({ id: `evt_${id}`, object: 'event', type: 'payment_intent.succeeded', data: { object: intent } }),
    );
    return [200, intent];
  }

  /** Accepts a second refund too, so that `checkBooks` finds it. */
  #refund(form: URLSearchParams): readonly [number, object] {
    const id = form.get('payment_intent')!;
    const payment = this.payments.get(id);
    if (payment === undefined) return [404, { error: { type: 'invalid_request_error', message: 'No such payment.' } }];
    payment.refunds++;
    return [200, { id: `re_${id}`, object: 'refund', status: 'succeeded' }];
  }

  #send(payload: string): Promise<unknown> {
    return this.#deliver(payload, Stripe.webhooks.generateTestHeaderString({ payload, secret: SECRETS.webhookSecret }));
  }
}
