/** Turns a program with races into the function of a flow, which tells its books what it sees. */
import { sleep } from '../../../../../src/base/environment.ts';
import type { Flow, Run, ServiceOptions, StepAttempt, Transaction } from '../../../../../src/kit/index.ts';
import { excused } from '../excuses.ts';
import type { Decision, RaceBooks, Worker } from './race-books.ts';
import type { Deployment } from './race-plan.ts';
import { isCall, nodesOf } from './race-programs.ts';
import type { CallNode, RaceNode, RaceProgramNode, Row, StepNode } from './race-programs.ts';

export interface RaceHost extends Pick<Deployment, 'version' | 'isSlow' | 'evictsRuns'> {
  readonly environment: NonNullable<ServiceOptions['environment']>;
  readonly worker: Worker;
  readonly booksOf: (id: string) => RaceBooks;
  readonly onWinner: () => void;
  readonly log: (id: string, line: string) => void;
}

interface ChildOrder {
  readonly parent: string;
  readonly step: StepNode;
}

export const MINUTE_MS = 60_000;
export const RACE_CHILD: Flow<ChildOrder, string> = { name: 'child' };
export const COMMITS_TABLE = 'create table commits (id text, effect text)';
const SHORT_PROMISE_MS = 300;
const SLOW_PROMISE_MS = 25_000;
/** A process may see the time some milliseconds after the kit. */
const SLACK_MS = 1000;

export function raceFlow(program: Row, host: RaceHost): (run: Run<null>) => Promise<void> {
  return (run) => new Execution(run, host).play(program);
}

export function raceChild({
  environment,
  booksOf,
}: RaceHost): (run: Run<ChildOrder>, order: ChildOrder) => Promise<string> {
  return (run, { parent, step }) =>
    run.step('book', async ({ key }) => {
      booksOf(parent).book(step.id, key);
      await sleep(environment, step.ms);
      return step.id;
    });
}

/** Returns the option `removed` of a version. */
export function removedIn(program: Row, version: number): string[] {
  return nodesOf(program).flatMap((node) => (isCall(node) && version >= (node.until ?? Infinity) ? node.id : []));
}

/** One call of the function. */
class Execution {
  readonly #run: Run<null>;
  readonly #host: RaceHost;
  readonly #books: RaceBooks;
  readonly #decisions = new Map<string, Decision>();
  /** Wrong results. They do no harm unless the function acts on them, since the run may be held. */
  readonly #wrongResults: string[] = [];
  readonly #wrongSkips: string[] = [];

  constructor(run: Run<null>, host: RaceHost) {
    this.#run = run;
    this.#host = host;
    this.#books = host.booksOf(run.id);
  }

  async play(program: Row): Promise<void> {
    this.#log('the function is called');
    await this.#row(program);
    this.#log('the function returns');
  }

  get #now(): number {
    return this.#host.environment.wallNow();
  }

  #log(line: string): void {
    this.#host.log(this.#run.id, line);
  }

  async #row(row: Row): Promise<void> {
    const { version } = this.#host;
    for (const node of row) {
      if (isCall(node) && version < (node.since ?? 0)) this.#books.passed.add(node.id);
      else if (!isCall(node) || version < (node.until ?? Infinity)) await this.#node(node);
    }
  }

  async #node(node: RaceProgramNode): Promise<void> {
    if (node.type === 'all') await Promise.all(node.branches.map((row) => this.#row(row)));
    else if (node.type === 'race') await this.#race(node);
    else if (node.type === 'promise') await this.#promise(node.isSlow && this.#host.isSlow);
    else if (node.type === 'pay') await this.#pay(node.race);
    else this.#check(node, await this.#call(node));
  }

  async #promise(isSlow: boolean): Promise<void> {
    const { environment } = this.#host;
    // When the world skips idle time, the first timer ends together with the timers of the kit.
    if (isSlow) await sleep(environment, SLOW_PROMISE_MS);
    await sleep(environment, 1 + Math.floor(SHORT_PROMISE_MS * environment.random()));
    this.#log('its promise resolves');
  }

  async #race({ id, branches, isStored }: RaceNode): Promise<void> {
    const rivals = branches.map((row, branch) => {
      // A single wait or sleep is raced without a wrapper, as the manual advises.
      const [first] = row;
      const isBare = row.length === 1 && first?.type === (branch === 0 ? 'wait' : 'sleep');
      if (isBare && (first.type === 'sleep' || first.minutes === null)) return this.#call(first);
      return this.#row(row).then(() => branch);
    });
    const got = await Promise.race(rivals);
    // A bare sleep gives null, and a bare wait gives its message.
    const branch = typeof got === 'number' ? got : Number(got === null);
    this.#host.onWinner();
    const winner = isStored ? await this.#run.step(`winner of ${id}`, () => branch) : branch;
    const { worker, evictsRuns, isSlow, version } = this.#host;
    const last = branches[winner]!.findLast(
      (node) => !isCall(node) || (version >= (node.since ?? 0) && version < (node.until ?? Infinity)),
    );
    const isTentative = !isStored && (evictsRuns || isSlow) && last?.type === 'promise';
    const decision = { winner, at: this.#now, worker, isTentative, hasEffect: false };
    this.#decisions.set(id, decision);
    this.#books.decide(id, decision);
    this.#log(`branch ${winner} wins ${id}`);
  }

  #pay(race: string): Promise<void> {
    const { winner } = this.#decisions.get(race)!;
    const decisions = [...this.#decisions.values()];
    return this.#run.step(`pay ${winner} of ${race}`, ({ key }) => {
      this.#act(`the payment of ${race}`, decisions);
      this.#books.pay(race, winner, key);
    });
  }

  #call(node: CallNode): Promise<unknown> {
    const { id, added } = node;
    const run = this.#run;
    this.#log(`calls ${id}`);
    // Released versions refuse options that they do not know, also undefined ones.
    const changes = { ...(added !== undefined && { added }) };
    if (node.type === 'wait')
      return run.waitFor(id, { ...changes, ...(node.minutes !== null && { timeout: `${node.minutes}m` }) });
    if (node.type === 'sleep') {
      this.#books.beginSleep(id, this.#now);
      return run.sleep(`${node.minutes}m`, node.isNamed ? { name: id } : {});
    }
    if (node.type === 'child') return run.child(RACE_CHILD, `${run.id} ${id}`, { parent: run.id, step: node }, changes);
    const decisions = [...this.#decisions.values()];
    const isRenamed = this.#host.version >= (node.renamedIn ?? Infinity);
    const [name, options] = isRenamed ? [`new ${id}`, { was: id }] : [id, changes];
    const commit = async (tx: Transaction): Promise<string> => {
      this.#act(id, decisions);
      await tx.query('insert into commits values ($1, $2)', [run.id, id]);
      return id;
    };
    const request = async ({ key }: StepAttempt): Promise<string> => {
      this.#act(id, decisions);
      this.#books.book(id, key);
      await sleep(this.#host.environment, node.ms);
      return id;
    };
    return node.type === 'tx' ? run.tx(name, commit, options) : run.step(name, request, options);
  }

  /** A step begins. `decisions`: those that the function had made when it called the step. */
  #act(step: string, decisions: readonly Decision[]): void {
    this.#log(`executes ${step}`);
    for (const decision of decisions) decision.hasEffect = true;
    for (const wrong of this.#wrongResults) this.#books.faults.add(wrong);
    for (const wrong of this.#wrongSkips) this.#books.faults.add(wrong);
  }

  #check(node: CallNode, result: unknown): void {
    const { id, type, added } = node;
    const books = this.#books;
    this.#log(`gets ${JSON.stringify(result)} from ${id}`);
    books.noteResult(node);
    if (node.type === 'sleep') {
      const due = books.beginSleep(id, this.#now) + node.minutes * MINUTE_MS;
      if (this.#now < due - SLACK_MS) this.#wrongResults.push(`${id} ends too early`);
    } else if (result === undefined && added !== undefined) {
      // The kit takes an added call for the replacement of such a step.
      if (excused('Code changes without a version', books.endsWithRemovedStep)) books.passed.add(id);
      if (books.passed.has(id)) return;
      if (this.#host.worker.hasReleasedKit) books.isSkippedByRelease = true;
      else this.#wrongSkips.push(`${id} is skipped, but the run was not past it`);
    } else if (type !== 'wait' && (result !== id || (type !== 'tx' && !books.isBooked(id)))) {
      this.#wrongResults.push(`${id} has returned ${JSON.stringify(result)} without its effect`);
    }
  }
}
