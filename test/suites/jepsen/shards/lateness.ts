/** Measures how late the timers of this machine fire, which shows how busy it is. */
import { nowUs } from './records.ts';

const EVERY_MS = 50;

export class Lateness {
  /** Times of the ticks, and by how much each was late. */
  readonly #ticks: { readonly atUs: number; readonly lateUs: number }[] = [];
  readonly #timer: NodeJS.Timeout;

  constructor() {
    let lastUs = nowUs();
    this.#timer = setInterval(() => {
      const atUs = nowUs();
      this.#ticks.push({ atUs, lateUs: Math.max(0, atUs - lastUs - EVERY_MS * 1000) });
      lastUs = atUs;
    }, EVERY_MS);
  }

  /** Sum of all delays in this time. */
  during(fromUs: number, toUs: number): number {
    return this.#ticks.reduce((sum, { atUs, lateUs }) => sum + (atUs > fromUs && atUs <= toUs ? lateUs : 0), 0);
  }

  stop(): void {
    clearInterval(this.#timer);
  }
}
