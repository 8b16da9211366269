/**
 * Metrics of a service. Labels are names from the program, never keys or ids, so their number is
 * small.
 */
import { Counter, Gauge, Registry } from 'prom-client';

export class KitMetrics {
  readonly registry = new Registry();

  readonly runs = this.#counter('runs_total', 'Finished runs, by result: completed, failed', ['flow', 'result']);

  readonly steps = this.#counter('steps_total', 'Attempts of steps, by result: completed, failed', ['flow', 'result']);

  readonly events = this.#counter(
    'events_total',
    'Events, by result: published, handled, failed (an attempt of a handler), parked, skipped (its handler was ' +
      'removed), ignored (no version has one)',
    ['topic', 'result'],
  );

  readonly lostCommits = this.#counter(
    'lost_commits_total',
    'Rows of the outbox and positions of shards that the database has lost, by result: repaired, unrepaired',
    ['result'],
  );

  readonly calls = this.#counter(
    'calls_total',
    'Attempts of HTTP clients, by result: succeeded, refused (an error of the caller), failed, rejected (not sent)',
    ['client', 'result'],
  );

  readonly breakers = this.#gauge('breaker_open', '1 while the circuit breaker of an HTTP client is open', ['client']);

  constructor() {
    // An alert sees the first increase only of a series that exists before.
    for (const result of ['repaired', 'unrepaired']) this.lostCommits.inc({ result }, 0);
  }

  #counter<Label extends string>(name: string, help: string, labelNames: Label[]): Counter<Label> {
    return new Counter({ name: `kvorum_kit_${name}`, help, labelNames, registers: [this.registry] });
  }

  #gauge<Label extends string>(name: string, help: string, labelNames: Label[]): Gauge<Label> {
    return new Gauge({ name: `kvorum_kit_${name}`, help, labelNames, registers: [this.registry] });
  }
}
