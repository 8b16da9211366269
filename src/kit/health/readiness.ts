/** Readiness decides whether this instance can take requests, and says why not. */
import { within } from '../../base/environment.ts';
import { LiveMetrics } from '../../base/live-metrics.ts';
import type { ShardCheck } from '../../client/index.ts';
import { messageOf } from '../../errors.ts';
import type { KitContext } from '../types.ts';

/** Longest time that the database may take to answer. */
const DATABASE_TIMEOUT_MS = 2000;

/** Time after which a query without an answer is repeated. It doubles with each open query. */
const ASK_AGAIN_MS = 5000;
/** Most open queries, so that they cannot use up a pool. */
const MAX_OPEN_QUERIES = 5;

/** Short enough for a handoff within 30 s, even if hanging queries use up the drain timeout. */
const CHECK_INTERVAL_MS = 2500;
/** The error itself changes more often, and may contain addresses. `/readyz` has it. */
export const NO_DATABASE = 'the database does not answer';

export interface ReadyState {
  readonly isReady: boolean;
  readonly reason: string;
}

export class Readiness {
  readonly #context: KitContext;
  readonly #cells: readonly KitContext[];
  readonly #committedAt: () => number;
  #phase: 'starting' | 'started' | 'closing' = 'starting';
  #isProducer = false;
  /** Running check of the database: a second request waits for the same answer. */
  #asking: Promise<string | null> | null = null;
  #openQueries = 0;
  /** Time of the last good answer that came too late for its check. */
  #lateAnswerAt = -Infinity;

  /** `cells`: the contexts of all cells. `committedAt`: see `Transactions`. */
  constructor(
    context: KitContext,
    cells: readonly KitContext[] = [context],
    registry = context.metrics.registry,
    committedAt = (): number => -Infinity,
  ) {
    this.#committedAt = committedAt;
    this.#context = context;
    this.#cells = cells;
    const metrics = new LiveMetrics(registry);
    metrics.gauge('kvorum_kit_shards', 'Shards that this instance works on', () =>
      cells.reduce((sum, { instance }) => sum + (instance?.owned.length ?? 0), 0),
    );
    const help = '1 while this instance has a lease in a cell; only for a service on several cells';
    metrics.gauges('kvorum_kit_cell_up', help, ['cell'], (report) => {
      for (const { cell, instance } of cells) {
        if (cell !== undefined) report({ cell: cell.index }, Number(instance?.isAlive === true));
      }
    });
  }

  /** Check by which the instance withdraws from its shards. Undefined without a database. */
  get check(): ShardCheck | undefined {
    const run = async (): Promise<void> => {
      const since = this.#context.environment.now() - 2 * CHECK_INTERVAL_MS;
      // A slow database may answer between two checks.
      if ((await this.databaseProblem()) !== null && this.#lateAnswerAt < since) throw new Error(NO_DATABASE);
    };
    // The time limit of `databaseProblem` comes first.
    const timeout = DATABASE_TIMEOUT_MS + 250;
    return this.#context.database === null ? undefined : { run, timeout, interval: CHECK_INTERVAL_MS };
  }

  /** The instance has joined, and its address is registered. */
  started(isProducer = false): void {
    this.#isProducer = isProducer;
    if (this.#phase === 'starting') this.#phase = 'started';
  }

  /** From now on, the instance is not ready. */
  closing(): void {
    this.#phase = 'closing';
  }

  /**
   * Without the cluster, an instance with a database stays ready: it accepts work, which waits in
   * the outbox. Without a database, all that the kit does needs the cluster. An instance that is
   * starting has not read the settings yet.
   *
   * All instances lose a cell together. So an instance stays ready while it has any cell: without
   * ready instances, the outage of one cell would stop the others too.
   */
  async state(): Promise<ReadyState> {
    if (this.#phase === 'starting') return { isReady: false, reason: 'the instance is starting' };
    if (this.#phase === 'closing') return { isReady: false, reason: 'the instance is closing' };
    const problem = await this.databaseProblem();
    if (problem !== null) return { isReady: false, reason: problem };
    const { database } = this.#context;
    const away = this.#cells.filter(({ instance }) => instance?.isAlive !== true);
    if (away.length === 0 || this.#isProducer) return { isReady: true, reason: 'ok' };
    const names = away.flatMap(({ cell }) => (cell === undefined ? [] : `cell ${cell.index}`)).join(', ');
    if (away.length < this.#cells.length) {
      const share = `${away.length} of ${this.#cells.length} cells`;
      return {
        isReady: true,
        reason: `ok, but the instance has no lease in ${names}: flows and events of ${share} wait`,
      };
    }
    const withdrawal = away[0]!.instance?.withdrawal ?? null;
    const what = withdrawal === null ? 'lost its lease' : `withdrawn (${withdrawal})`;
    const lost = `the instance has ${what}${names === '' ? '' : ` in ${names}`} and joins again`;
    if (database === null) return { isReady: false, reason: lost };
    return { isReady: true, reason: `ok, but ${lost}: transactions work, flows and events wait` };
  }

  /** Returns why the database cannot be used. Null if it can, and for a service without one. */
  async databaseProblem(): Promise<string | null> {
    const { environment } = this.#context;
    const askedAt = environment.now();
    let problem: string | null | undefined;
    const answer = this.databaseAnswer().then((found) => {
      problem = found;
    });
    await within(environment, DATABASE_TIMEOUT_MS, answer);
    if (problem !== undefined) return problem;
    // The query waits behind transactions that succeed. All instances are busy at the same time.
    return this.#committedAt() > askedAt ? null : `the database has not answered within ${DATABASE_TIMEOUT_MS} ms`;
  }

  /** Like `databaseProblem`, but waits for the answer of a slow database. Never rejects. */
  async databaseAnswer(): Promise<string | null> {
    const { database } = this.#context;
    if (database === null) return null;
    this.#asking ??= this.#ask(() => database.query('select 1')).finally(() => {
      this.#asking = null;
    });
    return await this.#asking;
  }

  /** One connection may hang for good, so it asks again. The first answer counts. Never rejects. */
  async #ask(query: () => Promise<unknown>): Promise<string | null> {
    const { promise, resolve } = Promise.withResolvers<string | null>();
    const { environment } = this.#context;
    let cancel: (() => void) | undefined;
    const send = async (): Promise<void> => {
      const dueAt = environment.now() + DATABASE_TIMEOUT_MS;
      this.#openQueries++;
      const problem = await query().then(
        () => null,
        (error: unknown) => `${NO_DATABASE}: ${messageOf(error)}`,
      );
      this.#openQueries--;
      if (problem === null && environment.now() >= dueAt) this.#lateAnswerAt = environment.now();
      resolve(problem);
    };
    const ask = (): void => {
      if (this.#openQueries < MAX_OPEN_QUERIES) void send();
      const again = (): void => void (this.#phase !== 'closing' && ask());
      cancel = environment.after(ASK_AGAIN_MS * 2 ** (this.#openQueries - 1), again, true);
    };
    ask();
    return await promise.finally(() => cancel?.());
  }
}
