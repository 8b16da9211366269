/**
 * Metrics of a service. Labels are names from the program, never keys or ids, so their number is
 * small.
 */
import { Counter, Gauge, Registry } from 'prom-client';

export class KitMetrics {
  readonly registry = new Registry();

  readonly runs = counter(this.registry, 'runs_total', 'Finished runs, by result: completed, failed, cancelled', [
    'flow',
    'result',
  ]);

  readonly steps = counter(this.registry, 'steps_total', 'Attempts of steps, by result: completed, failed', [
    'flow',
    'result',
  ]);

  readonly doubts = counter(
    this.registry,
    'doubts_total',
    'Times that a run has stopped because it could repeat or lose an effect, by cause: unknown_outcome, ' +
      'repeated_id, late_copy',
    ['flow', 'cause'],
  );

  readonly events = counter(
    this.registry,
    'events_total',
    'Events, by result: published, handled, failed (an attempt of a handler), parked, ignored (it has never ' +
      'had a handler, or an operator has dropped its name)',
    ['topic', 'result'],
  );

  readonly lostCommits = counter(
    this.registry,
    'lost_commits_total',
    'Published rows of the outbox and positions of shards that the database has lost, by result: repaired, ' +
      'unrepaired (reported to onError)',
    ['result'],
  );

  readonly calls = counter(
    this.registry,
    'calls_total',
    'Attempts of HTTP clients, by result: succeeded, refused (an error of the caller), failed, rejected (not sent)',
    ['client', 'result'],
  );

  readonly breakers = gauge(this.registry, 'breaker_open', '1 while the circuit breaker of an HTTP client is open', [
    'client',
  ]);

  constructor() {
    // An alert sees the first increase only of a series that exists before.
    for (const result of ['repaired', 'unrepaired']) this.lostCommits.inc({ result }, 0);
  }
}

function counter<Label extends string>(
  registry: Registry,
  name: string,
  help: string,
  labelNames: Label[],
): Counter<Label> {
  return new Counter({ name: `kvorum_kit_${name}`, help, labelNames, registers: [registry] });
}

function gauge<Label extends string>(
  registry: Registry,
  name: string,
  help: string,
  labelNames: Label[],
): Gauge<Label> {
  return new Gauge({ name: `kvorum_kit_${name}`, help, labelNames, registers: [registry] });
}
