/**
 * Remembers when a growing number had which value: exact for five minutes, to a minute for a day.
 */
import { bisect } from '../base/bisect.ts';

interface Sample {
  readonly number: number;
  timeMs: number;
}

const RECENT_MS = 300_000;
const KEPT_MS = 86_400_000;
const MINUTE_MS = 60_000;

export class TimeSamples {
  /** The oldest first. */
  #samples: Sample[] = [];
  #thinnedAt = 0;

  get last(): Sample | undefined {
    return this.#samples.at(-1);
  }

  /** Both `number` and `timeMs` never decrease. */
  add(number: number, timeMs: number): void {
    if (timeMs - this.#thinnedAt >= MINUTE_MS) this.#thin(timeMs);
    this.#samples.push({ number, timeMs });
  }

  /** The newest sample with a smaller number, and the sample that follows it. */
  around(number: number): [Sample | undefined, Sample | undefined] {
    const samples = this.#samples;
    const next = bisect(0, samples.length, (at) => samples[at]!.number < number);
    return [samples[next - 1], samples[next]];
  }

  #thin(now: number): void {
    this.#thinnedAt = now;
    let minute = -1;
    this.#samples = this.#samples.filter(({ timeMs }) => {
      if (now - timeMs > KEPT_MS) return false;
      if (now - timeMs <= RECENT_MS) return true;
      const before = minute;
      minute = Math.floor(timeMs / MINUTE_MS);
      return minute !== before;
    });
  }
}
