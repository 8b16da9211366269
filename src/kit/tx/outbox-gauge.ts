/**
 * OutboxGauge measures how long accepted work has waited in the table kit_outbox. Every instance
 * that can read the database exports it, so an outbox without a relay raises an alarm, too.
 */
import { Gauge } from 'prom-client';

import { within } from '../../base/environment.ts';
import { text } from '../../client/index.ts';
import { nameInCell } from '../cells/cell-place.ts';
import type { Database } from '../database/types.ts';
import type { KitContext } from '../types.ts';

/** Longest time of a scrape. Prometheus gives up after 10 s. */
const TIMEOUT_MS = 5000;
/** Longest time in which the cluster may answer a read. */
const READ_TIMEOUT = '1s';

/**
 * Returns the time of the oldest row that has not got a position. Such rows have few values of the
 * column `position`, and the index has the oldest row of each, so the number of rows does not
 * matter.
 */
function oldestWaiting(condition: string): string {
  const rows = `from kit_outbox where service = $1`;
  return `with recursive place (position) as (
  select (select position ${rows} and position <= 0 order by position limit 1)
  union all
  select (select position ${rows} and position <= 0 and position > place.position order by position limit 1)
  from place where place.position is not null)
select min((select at ${rows} and position = place.position ${condition} order by id limit 1)) as oldest
from place where place.position is not null`;
}

/** New rows, and rows whose topic is full. $1: the service. */
const NEW_ROWS = oldestWaiting('');
/** Starts of too many runs, see `HeldStarts`. $1: empty, $2: the service. */
const HELD_STARTS = oldestWaiting('and topic = $2');
/** Rows that have a position, and are not published. $2: position up to which all are published. */
const PLACED_ROWS = `select at as oldest from kit_outbox
  where service = $1 and position > $2 order by position limit 1`;

export class OutboxGauge {
  readonly #context: KitContext;
  readonly #database: Database;
  /** Last known value of the key `o`. */
  #published: number | null = null;
  /** Running measurement: a second scrape waits for the same one. */
  #measuring: Promise<void> | null = null;
  /** Age in seconds. Null if the database cannot be read. */
  #age: number | null = null;

  constructor(context: KitContext, database: Database) {
    this.#context = context;
    this.#database = database;
    const measure = (): Promise<number | null> => this.#measure();
    const gauge = new Gauge({
      name: 'kvorum_kit_outbox_lag_seconds',
      help:
        'Age of the oldest event, start or message that waits in the outbox of the database; absent while the ' +
        'database cannot be read',
      registers: [],
      async collect() {
        const age = await measure();
        if (age === null) this.remove();
        else this.set(age);
      },
    });
    context.metrics.registry.registerMetric(gauge);
  }

  async #measure(): Promise<number | null> {
    this.#age = null;
    this.#measuring ??= this.#read()
      .then(
        (age) => {
          this.#age = age;
        },
        // The metric is absent. `/readyz` reports the error.
        () => undefined,
      )
      .finally(() => {
        this.#measuring = null;
      });
    await within(this.#context.environment, TIMEOUT_MS, this.#measuring);
    return this.#age;
  }

  async #read(): Promise<number> {
    const { environment } = this.#context;
    const service = nameInCell(this.#context.service, this.#context.cell);
    const published = await this.#readPublished();
    const times = await Promise.all([
      this.#oldest(NEW_ROWS, [service]),
      this.#oldest(HELD_STARTS, ['', service]),
      ...(published === null ? [] : [this.#oldest(PLACED_ROWS, [service, published])]),
    ]);
    const now = environment.wallNow();
    return Math.max(0, now - Math.min(...times)) / 1000;
  }

  /** Returns Infinity if there is no row. */
  async #oldest(text: string, values: readonly unknown[]): Promise<number> {
    const { rows } = await this.#database.query<{ readonly oldest: number | string | null }>(text, values);
    return Number(rows[0]?.oldest ?? Infinity);
  }

  /**
   * Returns the position up to which the outbox is published. Without a majority, a node still has
   * the last one. If no node answers, some of the rows after the last known one may be published.
   */
  async #readPublished(): Promise<number | null> {
    for (const consistency of ['linearizable', 'stale'] as const) {
      try {
        const { client, keys } = this.#context;
        const entry = await client.with(text).get(keys.published, { consistency, timeout: READ_TIMEOUT });
        this.#published = Number(entry?.value ?? 0);
        break;
      } catch {
        // The last known position applies.
      }
    }
    return this.#published;
  }
}
