/** Turns the program of an order into the function of a flow, as a person would write it. */
import type * as kit from '../../../../../src/kit/index.ts';
import { receiptOf, Till } from './bank.ts';
import type { Account, Attempt, Bank, Reply, RunBooks } from './bank.ts';
import type { Children, OrderNode, Payment, Refund, Row } from './payment-plan.ts';

export interface OrderInput {
  readonly life: number;
  /** Index among the programs of the parent's call. */
  readonly index?: number;
}

export const ORDER: kit.Flow<OrderInput, string> = { name: 'order' };

/** Dependencies of the flow code in one process. */
export interface Shop {
  readonly kit: typeof kit;
  readonly service: kit.Service;
  readonly environment: kit.KitEnvironment;
  readonly bank: Bank;
  readonly isReleased: boolean;
  readonly hasTypo: boolean;
  now(): number;
  isMigrating(): boolean;
  booksOf(id: string, life: number, parent?: RunBooks['parent']): RunBooks;
  log(line: string): void;
}

/** Orders share clients, and so their circuit breakers. */
const CLIENTS = 40;

export class OrderCode {
  readonly #shop: Shop;
  readonly #clients: readonly kit.HttpClient[];
  /** The body of a request has the index of its attempt. */
  readonly #attempts: Attempt[] = [];
  /** Steps for which this process has a token. */
  readonly #tokens = new Set<Till>();

  constructor(shop: Shop) {
    this.#shop = shop;
    const options = { url: 'http://bank.test', fetch: this.#fetch as typeof fetch };
    this.#clients = Array.from({ length: CLIENTS }, (_, i) => shop.service.httpClient(`bank-${i}`, options));
  }

  readonly flow = async (run: kit.Run<OrderInput>, { life, index = 0 }: OrderInput): Promise<string> => {
    const books = this.#shop.booksOf(run.id, life);
    await this.#row(run, books, books.parent?.node.programs[index] ?? books.order.program);
    return receiptOf(run.id);
  };

  async #row(run: kit.Run, books: RunBooks, row: Row): Promise<void> {
    for (const node of row) await this.#node(run, books, node);
  }

  async #node(run: kit.Run, books: RunBooks, node: OrderNode): Promise<unknown> {
    const shop = this.#shop;
    const query = (): void => {
      if (shop.isMigrating()) throw new Error('no such column');
    };
    switch (node.type) {
      case 'payment':
        return await this.#pay(run, books, node);
      case 'children':
        return await this.#children(run, books, node);
      case 'tx': {
        const insert = async (tx: kit.Transaction, isUndo: number): Promise<void> => {
          if (node.isFragile) query();
          const row = [books.id, books.life, node.name, isUndo, shop.now()];
          await tx.query('insert into books (id, life, effect, isUndo, at) values ($1, $2, $3, $4, $5)', row);
        };
        return await run.tx(node.name, (tx) => insert(tx, 0), node.hasUndo ? { undo: (tx) => insert(tx, 1) } : {});
      }
      case 'lookup':
        return await run.step(node.name, query, { attempts: 3 });
      case 'mail':
        return await run.step(node.name, query, { attempts: 3, ...this.#since011({ optional: true }) }).catch(String);
      case 'sleep':
        return await run.sleep(node.ms, { name: node.name });
      case 'parallel':
        return await Promise.all(node.branches.map((branch) => this.#row(run, books, branch)));
      case 'deadline': {
        const done = this.#row(run, books, node.row).then(() => true);
        if ((await Promise.race([done, run.sleep(node.ms, { name: node.name })])) === true) return;
        throw new shop.kit.NonRetryableError('too late');
      }
      case 'throw':
        throw new shop.kit.NonRetryableError('sold out');
      case 'typo':
        return this.#typo();
    }
  }

  #typo(): void {
    if (this.#shop.hasTypo) throw new TypeError("Cannot read properties of undefined (reading 'country')");
  }

  /** The last release refuses these options. */
  #since011<T>(options: T): T | undefined {
    return this.#shop.isReleased ? undefined : options;
  }

  async #pay(run: kit.Run, books: RunBooks, node: Payment): Promise<void> {
    const { name, charge, refund, isIrreversible, attempts, timeout, otherCard } = node;
    const account = accountOf(books, name, node);
    try {
      const receipt = await run.step(name, (step) => this.#charge(run, node, account.charges!, step), {
        attempts,
        timeout,
        retryFor: charge.retryFor,
        irreversible: isIrreversible,
        undo: refund && ((undo) => this.#refund(refund, account.refunds!, undo)),
        ...(refund && this.#since011({ undoRetryFor: refund.retryFor })),
      });
      account.results.add(receipt);
    } catch (error) {
      this.#shop.log(`${books.id}: the flow gets ${String(error)} from ${name}`);
      if (!this.#shop.kit.CancelledError.is(error)) account.errors.add(String(error));
      if (otherCard === undefined) throw error;
      await this.#pay(run, books, otherCard);
    }
  }

  #charge(run: kit.Run, { name, before, after }: Payment, till: Till, step: kit.StepAttempt): Promise<string> {
    return this.#attempt(till, async (attempt) => {
      const client = this.#clientOf(till);
      if (before === 'sleep') await run.sleep('1s');
      if (before === 'read') await client.get('/customer');
      if (before === 'token' && !this.#tokens.has(till)) {
        const idempotencyKey = `token-${this.#shop.environment.random()}`;
        await client.post('/token', {}, this.#shop.hasTypo ? {} : { idempotencyKey });
        if (this.#shop.environment.random() < 0.5) this.#tokens.add(till);
      }
      await this.#send(attempt, step);
      if (after === 'read') await client.get('/receipt');
      if (after === 'step') await run.step(`in ${name}`, () => null);
      if (after === 'typo') this.#typo();
      return receiptOf(name);
    });
  }

  async #refund({ needsReceipt }: Refund, till: Till, undo: kit.UndoAttempt): Promise<void> {
    this.#shop.log(`${till.label} has the result ${String(undo.result)}`);
    if (needsReceipt && undo.result === undefined) return;
    await this.#attempt(till, (attempt) => this.#send(attempt, undo));
  }

  async #children(run: kit.Run, books: RunBooks, node: Children): Promise<void> {
    const { name, programs, refund, isCaught } = node;
    const { life } = books;
    const list = programs.map((_, index) => ({ id: `${run.id}.${name}-${index}`, input: { life, index } }));
    const step = list.length === 1 ? `child/${ORDER.name}/${list[0]!.id}` : name;
    for (const { id } of list) this.#shop.booksOf(id, life, { run: books, node, step });
    const options: kit.ChildOptions<string> = {
      undo: refund && ((undo) => this.#refund(refund, accountOf(books, undo.id, node).refunds!, undo)),
      ...(refund && this.#since011({ undoRetryFor: refund.retryFor })),
    };
    try {
      if (list.length === 1) return void (await run.child(ORDER, list[0]!.id, list[0]!.input, options));
      for (const outcome of await run.children(name, ORDER, list, options))
        if (outcome.status === 'rejected') throw outcome.reason;
    } catch (error) {
      if (!isCaught) throw error;
    }
  }

  // Clients

  async #attempt<T>(till: Till, work: (attempt: Attempt) => Promise<T>): Promise<T> {
    const attempt = { till, isReleased: this.#shop.isReleased, beganAt: this.#shop.now(), endedAt: Infinity };
    try {
      return await work(attempt);
    } finally {
      attempt.endedAt = this.#shop.now();
    }
  }

  #clientOf({ label }: Till): kit.HttpClient {
    return this.#clients[Number(/\d+/u.exec(label)![0]) % CLIENTS]!;
  }

  async #send(attempt: Attempt, step: kit.StepAttempt): Promise<void> {
    const { client } = attempt.till.call;
    if (client === 'http')
      return void (await this.#clientOf(attempt.till).post('/book', this.#attempts.push(attempt) - 1));
    const statusCode = await this.#request(attempt, client === 'sdk' ? step.key : null);
    if (statusCode !== 200) throw Object.assign(new Error(`status ${statusCode}`), { statusCode });
  }

  /** Reads fail now and then, like those of a replica that lags. */
  readonly #fetch = async ({ pathname }: URL, { headers, body }: RequestInit): Promise<Response> => {
    const { environment } = this.#shop;
    if (pathname === '/book') {
      const key = (headers as Headers).get('idempotency-key');
      return new Response(null, { status: await this.#request(this.#attempts[Number(body)]!, key) });
    }
    await new Promise<void>((resolve) => void environment.after(10, resolve));
    return new Response(null, { status: pathname !== '/token' && environment.random() < 0.3 ? 404 : 200 });
  };

  async #request(attempt: Attempt, key: string | null): Promise<number> {
    const { bank, environment } = this.#shop;
    // A process that has crashed gets no response.
    const reply = await new Promise<Reply>((resolve) => {
      bank.receive(attempt, key, (each) => void environment.after(1, () => resolve(each)));
    });
    if (typeof reply === 'number') return reply;
    throw new TypeError('fetch failed', { cause: Object.assign(new Error(reply), { code: reply }) });
  }
}

function accountOf({ id, accounts }: RunBooks, name: string, node: Payment | Children): Account {
  if (!accounts.has(name)) {
    const label = `${id}: the charge ${name}`;
    const charges = node.type === 'payment' ? new Till(label, node.charge, node.isDeclined ? null : () => true) : null;
    const isCharged = (): boolean => charges === null || charges.bookings.length > 0;
    const refunds = node.refund === undefined ? null : new Till(`${id}: the refund ${name}`, node.refund, isCharged);
    accounts.set(name, { node, charges, refunds, results: new Set(), errors: new Set() });
  }
  return accounts.get(name)!;
}
