/** RaceSearch plays the worlds of races for `npm run flows`, and prints what it finds. */
import type { RaceVerdict } from './race-judge.ts';
import { planRaces } from './race-plan.ts';
import { playRaces } from './race-world.ts';
import type { RaceWorldOptions } from './race-world.ts';

export interface RaceSearchOptions extends Omit<RaceWorldOptions, 'log'> {
  /** Number of the case whose program and calls are printed. */
  readonly shownCase: string | undefined;
  /** The world has only the shown case. That is faster, but changes the timing. */
  readonly isAlone: boolean;
}

const SHOWN_FAULTS = 8;

export class RaceSearch {
  readonly #options: RaceSearchOptions;
  readonly #verdicts: RaceVerdict[] = [];

  constructor(options: RaceSearchOptions) {
    this.#options = options;
  }

  get wrong(): number {
    return this.#verdicts.filter(({ faults }) => faults.length > 0).length;
  }

  get summary(): string {
    const count = (test: (verdict: RaceVerdict) => boolean): number => this.#verdicts.filter(test).length;
    const parts = [
      `${this.wrong} wrong`,
      `${count(({ wasHeld }) => wasHeld)} held for a while`,
      `${count(({ state }) => state === 'held')} held at the end`,
      `${count(({ state }) => state !== 'held' && state !== 'finished')} otherwise unfinished`,
    ];
    if (this.#options.releasedKit !== undefined)
      parts.push(`${count(({ isSkippedByRelease }) => isSkippedByRelease)} with a call that the release has skipped`);
    return `${this.#verdicts.length} cases with races: ${parts.join(', ')}`;
  }

  /** With a released kit, plays the cases twice: through an upgrade, and through a rollback. */
  async play(seed: number, count: number): Promise<void> {
    const { shownCase, isAlone, releasedKit } = this.#options;
    const shown = `race case ${shownCase}`;
    const print = (id: string | null, line: string): void => void ((id ?? shown) === shown && console.log(line));
    const log = shownCase === undefined ? undefined : print;
    for (const kitChange of releasedKit === undefined ? [undefined] : (['upgrade', 'rollback'] as const)) {
      const plan = planRaces(seed, count, { kitChange });
      const cases = plan.cases.filter(({ id }) => !isAlone || id === shown);
      const verdicts = await playRaces({ ...plan, cases }, { ...this.#options, log });
      const wrong = verdicts.filter(({ faults }) => faults.length > 0);
      const versions = [plan.first, ...plan.restarts].map(({ version }) => version).join(' ');
      const world = `versions ${versions}${plan.hasDatabase ? ', database' : ''}${kitChange ? `, ${kitChange}` : ''}`;
      console.log(`seed ${seed}, races: ${wrong.length} of ${cases.length} wrong (${world})`);
      for (const { id, faults } of wrong.slice(0, SHOWN_FAULTS)) console.log(`  ${id}: ${faults.join('; ')}`);
      if (shownCase !== undefined) console.log(JSON.stringify(cases.find(({ id }) => id === shown)));
      this.#verdicts.push(...verdicts);
    }
  }
}
