/** PaymentSearch plays the worlds of payments for `npm run flows`, and prints what it finds. */
import { planPayments } from './payment-plan.ts';
import { playPayments } from './payment-world.ts';
import type { PaymentOptions } from './payment-world.ts';

export interface PaymentSearchOptions extends Omit<PaymentOptions, 'log'> {
  /** Number of the order whose program and requests are printed. */
  readonly shownCase: string | undefined;
}

const SHOWN_FAULTS = 25;

export class PaymentSearch {
  wrong = 0;
  #cases = 0;
  readonly #options: PaymentSearchOptions;
  readonly #counts = new Map<string, number>();

  constructor(options: PaymentSearchOptions) {
    this.#options = options;
  }

  get summary(): string {
    const counts = Array.from(this.#counts, ([what, count]) => `${what} ${count}`).toSorted();
    return `${this.#cases} cases with payments: ${this.wrong} wrong (${counts.join(', ')})`;
  }

  async play(seed: number, count: number): Promise<void> {
    const { shownCase, releasedKit } = this.#options;
    const shown = shownCase?.split(',').map((each) => `order-${each}`);
    const pattern = new RegExp(`^\\S+ (?:fault|${shown?.join('|')})\\b`, 'u');
    const log = shown && ((line: string): void => void (pattern.test(line) && console.log(line)));
    const plan = planPayments(seed, count, { hasRelease: releasedKit !== undefined });
    const { faults, counts } = await playPayments(plan, { ...this.#options, log });
    const hours = plan.hours.map((hour) =>
      [...hour.faults.map(({ fault }) => fault), hour.trouble ?? []].flat().join(' + '),
    );
    console.log(`seed ${seed}, payments: ${faults.size} of ${count} wrong (cells: ${plan.cells}; ${hours.join(', ')})`);
    for (const [id, all] of faults.entries().take(SHOWN_FAULTS)) console.log(`  ${id}: ${[...all].join('; ')}`);
    for (const order of plan.cases) if (shown?.includes(order.id)) console.log(JSON.stringify(order));
    for (const [what, times] of counts) this.#counts.set(what, (this.#counts.get(what) ?? 0) + times);
    this.#cases += count;
    this.wrong += faults.size;
  }
}
