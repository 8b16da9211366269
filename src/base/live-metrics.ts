/** LiveMetrics registers metrics that are read from live state, so hot paths count nothing. */
import { Counter, Gauge, type LabelValues, type Registry } from 'prom-client';

/** Reports all series of a metric at a scrape. A series that is not reported disappears. */
type ReadSeries<L extends string> = (report: (labels: LabelValues<L>, value: number) => void) => void;

export class LiveMetrics {
  /** Names of the metrics that were registered here. */
  readonly names: string[] = [];
  readonly #registers: Registry[];

  constructor(registry: Registry) {
    this.#registers = [registry];
  }

  gauge(name: string, help: string, read: () => number): void {
    this.gauges(name, help, [], (report) => report({}, read()));
  }

  total(name: string, help: string, read: () => number): void {
    this.totals(name, help, [], (report) => report({}, read()));
  }

  gauges<L extends string>(name: string, help: string, labelNames: readonly L[], read: ReadSeries<L>): void {
    const collect = (): void => {
      gauge.reset();
      read((labels, value) => gauge.set(labels, value));
    };
    const gauge = new Gauge({ name, help, labelNames, registers: this.#registers, collect });
    this.names.push(name);
  }

  totals<L extends string>(name: string, help: string, labelNames: readonly L[], read: ReadSeries<L>): void {
    const collect = (): void => {
      counter.reset();
      read((labels, value) => counter.inc(labels, value));
    };
    const counter = new Counter({ name, help, labelNames, registers: this.#registers, collect });
    this.names.push(name);
  }
}
