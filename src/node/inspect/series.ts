/** Ring buffer of the last steps of measured values. */
import { STATS_COLUMNS, type StatsColumn, type StatsSeries, type StatsValues } from '../../api/inspect.ts';

export const WIDTH = STATS_COLUMNS.length;

/** Values in the order of `STATS_COLUMNS`; NaN for none. */
export type Row = readonly number[];

export class Series {
  readonly stepMs: number;
  readonly #capacity: number;
  /** Created with the first row, because most simulated nodes never have one. */
  #values: Float64Array | null = null;
  #next = 0;
  #count = 0;
  #endMs = 0;

  constructor(capacity: number, stepMs: number) {
    this.#capacity = capacity;
    this.stepMs = stepMs;
  }

  /** `endMs`: end of the step, milliseconds since the epoch. */
  push(row: Row, endMs: number): void {
    this.#values ??= new Float64Array(this.#capacity * WIDTH);
    this.#values.set(row, this.#next * WIDTH);
    this.#next = (this.#next + 1) % this.#capacity;
    this.#count = Math.min(this.#count + 1, this.#capacity);
    this.#endMs = endMs;
  }

  get endMs(): number {
    return this.#endMs;
  }

  get last(): Row | null {
    return this.#count === 0 ? null : this.#row(this.#count - 1);
  }

  /** All rows, the oldest first. */
  rows(): Row[] {
    return Array.from({ length: this.#count }, (_, at) => this.#row(at));
  }

  #row(at: number): Row {
    const place = (this.#next - this.#count + at + this.#capacity) % this.#capacity;
    return [...this.#values!.subarray(place * WIDTH, (place + 1) * WIDTH)];
  }

  toJSON(): StatsSeries {
    const rows = this.rows();
    const columns = STATS_COLUMNS.map((name, column) => [name, rows.map((row) => valueOf(row[column]!))]);
    return {
      stepMs: this.stepMs,
      endMs: this.#endMs,
      ...(Object.fromEntries(columns) as Record<StatsColumn, (number | null)[]>),
    };
  }
}

export function valuesOf(row: Row): StatsValues {
  return Object.fromEntries(STATS_COLUMNS.map((name, column) => [name, valueOf(row[column]!)])) as StatsValues;
}

function valueOf(value: number): number | null {
  return Number.isNaN(value) ? null : value;
}
