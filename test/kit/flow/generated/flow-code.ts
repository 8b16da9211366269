/** Turns a program into the function of a flow, as a person would write it. */
import { z } from 'zod';

import { NonRetryableError } from '../../../../src/kit/index.ts';
import type { Flow, Run, StepAttempt, StepChanges, Transaction, UndoAttempt } from '../../../../src/kit/index.ts';
import { HOUR_MS, receiptOf } from './books.ts';
import type { Books } from './books.ts';
import type { Host, Watch } from './deadlines.ts';
import { excused } from './excuses.ts';
import { BUSY_HOURS, CHILD_HOURS, isCounted } from './programs.ts';
import type { ChildKind, Program, ProgramNode, SleepNode, StepNode, WaitNode } from './programs.ts';

/** Input of a run. A restart begins its second life. */
export interface Order {
  readonly life: number;
  /** Number of calls of `continueAsNew` so far. */
  readonly round?: number;
}

export interface ChildOrder extends Order {
  readonly parent: string;
  readonly effect: string;
  readonly isDeclined?: boolean;
  readonly kind?: ChildKind | undefined;
}

export interface Surroundings extends Host {
  readonly booksOf: (id: string, life: number) => Books;
  readonly executeChild: (id: string, order: ChildOrder) => Promise<string>;
  /** Notes that a step of the run is under way until `call` ends. */
  readonly during: (id: string, call: Promise<void>) => Promise<void>;
  /** An attempt of a step or undo of this run is under way. */
  readonly works: (id: string) => void;
  /** Returns the idempotency key of the running step. Each kit has its own async context. */
  readonly currentKey: () => string | null | undefined;
  /** A function has got a message with this data. */
  readonly got: (data: unknown, life: number) => void;
  readonly log: ((line: string) => void) | undefined;
}

export const BOOKS_TABLE = `create table books (
  key text primary key, id text, life int, effect text, at int, isUndo int, result text, results int);
  create index books_of_run on books (id, life)`;

export const CHILD: Flow<ChildOrder, string> = { name: 'child' };
export const VERSIONED_CHILD: Flow<ChildOrder, string> = { name: 'versioned child' };
/** Message for a child that waits. */
export const DELIVERED = 'delivered';
/** Ends the id of a rival. See `FlowCase.hasRival`. */
export const RIVAL = ' rival';
const RIVAL_HOURS = 2;
/** Behind the longer step, the run of the case is still queued when the fault comes. */
const RIVAL_STEP_MS = [30, 3000];
/** Data of a message that fails its schema. */
export const INVALID = 'invalid';
const TIMEOUT_MS = 1000;
const JITTER_MS = 20_000;
const RETURNED = Symbol('returned');
const CONTINUED = Symbol('continued');
/** Attempts of a step whose answers are lost. */
const FEW_ATTEMPTS = 2;
/** Time in which an owner stores the failure of a run, or loses its shard. */
const GIVE_UP_MS = 60_000;

/** The input of a scheduled run is its time. */
export function flowOf(
  program: Program,
  surroundings: Surroundings,
): (run: Run<Order>, input: Order | string) => Promise<void> {
  const starts = [0, ...program.flatMap(({ type }, i) => (type === 'continue' ? i + 1 : []))];
  return async (run, input) => {
    if (run.id.endsWith(RIVAL)) return await compete(run, surroundings);
    const { life = 1, round = 0 } = typeof input === 'string' ? {} : input;
    const books = surroundings.booksOf(run.id, life);
    books.calledAt = Math.min(books.calledAt, surroundings.environment.wallNow());
    const execution = new Execution(run, { life }, books, surroundings);
    try {
      await execution.all(program.slice(starts[round]));
    } catch (error) {
      if (error === RETURNED) return;
      if (error === CONTINUED) run.continueAsNew({ life, round: round + 1 });
      books.hasThrown = true;
      books.deadlines.renew(surroundings);
      execution.thrownAt = surroundings.environment.wallNow();
      throw error;
    }
  };
}

/** Returns the id of the child that books the effect of a step. */
export function childId(parent: string, { form, name, effect }: StepNode): string {
  return `${parent} ${form === 'run.child' ? name : effect}`;
}

async function compete(run: Run<Order>, { during, environment }: Surroundings): Promise<void> {
  const ms = RIVAL_STEP_MS[Math.floor(environment.random() * RIVAL_STEP_MS.length)]!;
  const work = (): Promise<void> => during(run.id, new Promise((resolve) => void environment.after(ms, resolve)));
  for (let hour = 0; hour <= RIVAL_HOURS; hour++) {
    if (hour > 0) await run.sleep('1h', { name: `hour ${hour}` });
    await run.step(`work ${hour}`, work);
  }
}

/** `step`: name of the step that books. */
export function childFlow(
  { environment, booksOf, got, works }: Surroundings,
  step = 'capture',
): (run: Run<ChildOrder>, order: ChildOrder) => Promise<string> {
  return async (run, order) => {
    const { parent, life, effect, isDeclined, kind = 'sleeps' } = order;
    if (isDeclined === true) throw new NonRetryableError('the card was declined');
    const books = booksOf(parent, life);
    const undo = ({ key, result }: UndoAttempt): void => books.reverse(key, { effect, result, results: null });
    if (kind === 'delegates') return await run.child(CHILD, `${run.id} below`, { parent, life, effect }, { undo });
    if (kind === 'waits') got((await run.waitFor(DELIVERED))?.data, life);
    if (kind === 'sleeps') await run.sleep(`${CHILD_HOURS}h`);
    const book = ({ key }: StepAttempt): string => {
      works(run.id);
      return books.book(key, { effect, at: environment.wallNow() });
    };
    return await run.step(step, book, { undo });
  };
}

/** One call of the function. */
class Execution {
  thrownAt = Infinity;
  readonly #run: Run<Order>;
  readonly #order: Order;
  readonly #books: Books;
  readonly #surroundings: Surroundings;
  readonly #isReplay: boolean;
  readonly #watch: Watch;
  /** A variable of the flow that its undos read, like the amount that is left to refund. */
  #results = 0;
  /** The newest result is that of a step which an edit has added without the option `added`. */
  #followsUndeclared = false;

  constructor(run: Run<Order>, order: Order, books: Books, surroundings: Surroundings) {
    this.#run = run;
    this.#order = order;
    this.#books = books;
    this.#surroundings = surroundings;
    this.#isReplay = books.calls++ > 0;
    this.#watch = books.deadlines.renew(surroundings);
  }

  async all(nodes: Program): Promise<void> {
    for (const node of nodes) await this.#one(node);
  }

  async #one(node: ProgramNode): Promise<void> {
    const books = this.#books;
    this.#log(`comes to ${node.type}`);
    switch (node.type) {
      case 'step':
        try {
          this.#log(`gets ${JSON.stringify(await this.#step(node))} from ${node.name}`);
        } catch (error) {
          this.#log(`gets ${String(error)} from ${node.name}`);
          if (node.trouble !== 'lost answers' && node.trouble !== 'bad card') throw error;
          await this.#one(elsewhere(node));
        }
        if (isCounted(node)) this.#results++;
        this.#followsUndeclared = node.effect === 'new' && node.added === undefined;
        return;
      case 'sleep':
        return await this.#sleep(node);
      case 'wait':
        return await this.#wait(node);
      case 'parallel':
        return void (await Promise.all(node.branches.map((branch) => this.all(branch))));
      case 'cache':
        // The step after the promise is due at once. A run that lacks it after an hour has stalled.
        if (node.ms !== undefined) return await this.#watch(node.id, { ms: node.ms }, this.#delay(node.ms));
        await this.#delay(this.#isReplay ? 11 + 200 * this.#surroundings.environment.random() : 1);
        books.passed.add(node.id);
        if (!node.failsOnce || !books.stored.has(node.id) || books.failedCaches.has(node.id)) return;
        books.failedCaches.add(node.id);
        throw new Error('the cache is down');
      case 'coin': {
        const toss = (): boolean => this.#surroundings.environment.random() < 0.5;
        return await this.#one(sideOf(node.id, await this.#run.step(`toss ${node.id}`, toss)));
      }
      case 'mark':
        return void books.passed.add(node.id);
      case 'throw':
        throw new NonRetryableError('sold out');
      case 'bug':
        throw new TypeError("Cannot read properties of undefined (reading 'country')");
      case 'return':
      case 'continue':
        // oxlint-disable-next-line typescript/only-throw-error
        throw node.type === 'return' ? RETURNED : CONTINUED;
    }
  }

  #log(line: string): void {
    this.#surroundings.log?.(`${this.#run.id}: ${line}`);
  }

  #now(): number {
    return Math.floor(this.#surroundings.environment.wallNow());
  }

  #delay(ms: number): Promise<void> {
    return new Promise((resolve) => void this.#surroundings.environment.after(ms, resolve));
  }

  #step(node: StepNode): Promise<unknown> {
    const { name, effect, form, hasUndo, trouble, was, added } = node;
    const changes = { ...(was !== undefined && { was }), ...(added !== undefined && { added }) };
    if (form === 'tx') {
      const undo = (tx: Transaction, step?: { readonly result: unknown }): Promise<string> =>
        this.#insert(tx, effect, step ?? { result: null });
      return this.#run.tx(name, (tx) => this.#insert(tx, effect, null), { ...changes, ...(hasUndo && { undo }) });
    }
    if (form === 'run.child' || form === 'run.children') return this.#children(node, changes);
    let calls = 0;
    const attempts = /lost answers|bad card/u.test(trouble ?? '') ? FEW_ATTEMPTS : 1000;
    const undo = (attempt: UndoAttempt): void => this.#undo(node, attempt);
    return this.#run.step(name, (attempt) => this.#call(node, attempt, ++calls), {
      ...changes,
      attempts,
      ...(trouble === 'lost answers' && { maxPause: '20s' }),
      ...(node.payment === 'irreversible' && { irreversible: true }),
      ...(trouble === 'throttled' && !hasUndo && { optional: true }),
      ...(node.hangs === true && { timeout: TIMEOUT_MS }),
      ...(hasUndo && { undo }),
    });
  }

  /** In a list, a child that fails comes before the child with the effect. */
  async #children(node: StepNode, changes: StepChanges): Promise<void> {
    const { name, effect, form, child: kind, deadlineHours, hasUndo, trouble } = node;
    const run = this.#run;
    const [flow, id] = [kind === 'has versions' ? VERSIONED_CHILD : CHILD, childId(run.id, node)];
    const input = { ...this.#order, parent: run.id, effect, kind, isDeclined: trouble === 'declined' };
    const options = { ...changes, undo: hasUndo ? (attempt: UndoAttempt) => this.#undo(node, attempt) : undefined };
    const list = [
      { id: `${run.id} ${effect} declined`, input: { ...input, isDeclined: true } },
      { id, input },
    ];
    const call = form === 'run.child' ? run.child(flow, id, input, options) : run.children(name, flow, list, options);
    const got: unknown = await (deadlineHours === undefined
      ? call
      : Promise.race([call, run.sleep(`${deadlineHours}h`, { name: `deadline of ${effect}` })]));
    if (got === null) throw new NonRetryableError(`${effect} has missed its deadline`);
    const value = receiptOf(effect);
    const text = Array.isArray(got) ? (got as { value?: string }[]).map((each) => each.value).join('') : got;
    if (text !== value && changes.added === undefined)
      throw new Error(`unexpected error: ${name} has not got ${value}`);
  }

  async #call(node: StepNode, attempt: StepAttempt, calls: number): Promise<string> {
    const { name, effect, form, hasUndo, trouble } = node;
    this.#log(`executes ${name}`);
    // The child has a key of its own.
    const key = form === 'child' ? '' : attempt.key;
    this.#surroundings.works(this.#run.id);
    const book = (): string => {
      const isOld = this.#now() > (this.#books.bookings.get(key)?.at ?? Infinity) + 24 * HOUR_MS;
      return this.#books.book(isOld ? `${key} again` : key, { effect, at: this.#now() });
    };
    if (form === 'child') {
      const parent = this.#run.id;
      return await this.#surroundings.executeChild(`${parent} ${effect}`, { ...this.#order, parent, effect });
    }
    if (trouble === 'declined') throw new NonRetryableError('the card was declined');
    if (trouble === 'bad card') throw Object.assign(new Error('the card was declined'), { statusCode: 402 });
    if (trouble === 'down') {
      this.#books.trouble = { step: name, byHand: book };
      throw new Error('the provider is down');
    }
    // With an undo, the step is repeated until its outcome is known.
    if (trouble === 'throttled' && this.#now() < this.thrownAt + GIVE_UP_MS && !(hasUndo && calls > FEW_ATTEMPTS))
      throw new Error('too many requests');
    if (trouble === 'busy') {
      const since = this.#books.busySince.get(effect) ?? this.#now();
      this.#books.busySince.set(effect, since);
      if (this.#now() < since + BUSY_HOURS * HOUR_MS) throw new Error('the provider is busy');
    }
    if (form === 'sleeps') await this.#run.sleep('1s');
    if (node.hangs === true && calls <= FEW_ATTEMPTS) return await this.#delay(5 * TIMEOUT_MS).then(book);
    const receipt = book();
    if (form === 'nested') await this.#run.step(`in ${name}`, () => null);
    const { during, environment } = this.#surroundings;
    const answer = this.#delay(1 + 8 * environment.random());
    // An attempt that has waited for the kit goes on without a slot.
    await (form === 'call' ? during(this.#run.id, answer) : answer);
    this.#surroundings.works(this.#run.id);
    if (trouble === 'lost answers' && this.#now() < this.#books.bookings.get(key)!.at + HOUR_MS / 2)
      throw Object.assign(new Error('no answer'), { status: 504 });
    return receipt;
  }

  #undo({ name, effect, form, trouble }: StepNode, { key, result }: UndoAttempt): void {
    const books = this.#books;
    this.#log(`undoes ${name} with ${key} and ${JSON.stringify(result)}`);
    this.#surroundings.works(this.#run.id);
    // A child that was cancelled has undone its own steps.
    if (form === 'child' && result === undefined) return;
    const reverse = (): void => {
      books.undoneAt.push(this.#now());
      books.reverse(key, { effect, result, results: this.#results });
    };
    if (trouble === 'refused undo') {
      books.trouble = { step: name, byHand: reverse };
      throw new NonRetryableError('the account is closed');
    }
    if (trouble === 'slow undo' && this.#now() < (books.undoFailsSince ??= this.#now()) + HOUR_MS / 2) {
      throw new Error('the provider is down');
    }
    reverse();
  }

  /** `undone`: null for the transaction itself. */
  async #insert(tx: Transaction, effect: string, undone: { readonly result: unknown } | null): Promise<string> {
    this.#surroundings.works(this.#run.id);
    // The kit of the old code may be another, and then has no key here.
    const key = this.#surroundings.currentKey() ?? String(this.#surroundings.environment.random());
    const row = [
      key,
      this.#run.id,
      this.#order.life,
      effect,
      this.#now(),
      Number(undone !== null),
      undone?.result ?? null,
      this.#results,
    ];
    await tx.query('insert into books values ($1, $2, $3, $4, $5, $6, $7, $8)', row);
    return receiptOf(effect);
  }

  async #sleep({ id, hours, form, isNamed, added }: SleepNode): Promise<void> {
    const options = isNamed ? { name: id, added } : undefined;
    const ms = hours * HOUR_MS;
    const run = this.#run;
    if (form === 'until') {
      const date = await run.step(`due ${id}`, () => this.#now() + ms);
      return await this.#watch(id, { date }, run.sleep(date - this.#now(), options));
    }
    if (form === 'date') {
      const date = run.now() + ms + 1;
      const until = this.#order.life % 2 === hours % 2 ? new Date(date) : date - run.now();
      return await this.#watch(id, { date }, run.sleep(until, options));
    }
    const random = this.#surroundings.environment.random();
    const durations = {
      text: [`${hours}h`, ms],
      number: [ms, ms],
      jitter: [ms + 1 + Math.floor(JITTER_MS * random), ms + JITTER_MS],
      spread: [ms + Math.floor(ms * random), 2 * ms],
    } as const;
    const [duration, longestMs] = durations[form];
    await this.#watch(id, { ms: longestMs }, run.sleep(duration, options));
  }

  async #wait({ message, hours, form, isNeeded, added, invalid }: WaitNode): Promise<void> {
    const run = this.#run;
    const timeout = `${hours}h`;
    const ms = hours * HOUR_MS;
    let got: { readonly data: unknown } | null | undefined;
    if (invalid !== undefined) {
      const wait = (): Promise<typeof got> => run.waitFor(message, { timeout, schema: z.number() });
      got = await this.#watch(message, { ms }, invalid === 'caught' ? wait().catch(wait) : wait());
    } else if (form === 'timeout') {
      got = await this.#watch(message, { ms }, run.waitFor(message, { timeout, ...(added && { added }) }));
    } else if (form === 'date') {
      const date = run.now() + ms + 1;
      // The journal may have this wait from the old code, expired. The new step then looks like the
      // way past `if (ms > 0) await run.waitFor()`, and this call is a second wait.
      const id = excused('Code changes without a version', this.#followsUndeclared) ? `${message} after new` : message;
      got = await this.#watch(id, { date }, run.waitFor(message, { timeout: date - run.now() }));
    } else {
      const rivals =
        form === 'race' ? [run.waitFor(message), run.sleep(timeout)] : [run.sleep(timeout), run.waitFor(message)];
      got = (await this.#watch(message, { ms }, Promise.race<unknown>(rivals))) as typeof got;
    }
    this.#log(`gets ${JSON.stringify(got)} from ${message}`);
    if (got) this.#surroundings.got(got.data, this.#order.life);
    // A skipped wait resolves with undefined.
    const hasCome = got !== null;
    if (isNeeded && !hasCome) throw new NonRetryableError(`${message} has not come in time`);
    if (!isNeeded) await this.#one(noteOf(message, hasCome));
  }
}

/** The step that follows a wait whose message is not needed. */
export function noteOf(message: string, hasCome: boolean): StepNode {
  return bookingOf(`${message} ${hasCome ? 'has come' : 'is late'}`);
}

/** The step that follows the toss of a coin. */
export function sideOf(coin: string, isHeads: boolean): StepNode {
  return bookingOf(`${coin} is ${isHeads ? 'heads' : 'tails'}`);
}

/** The step that follows if the flow catches the error of a step. */
export function elsewhere({ effect }: StepNode): StepNode {
  return bookingOf(`${effect} elsewhere`);
}

function bookingOf(name: string): StepNode {
  return { type: 'step', name, effect: name, form: 'call', hasUndo: true };
}
