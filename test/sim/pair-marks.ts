/** Coverage marks of commits by a follower, which the simulators of cores and clusters share. */
import type { WorldEvent } from '../support/invariants/world.ts';

export const PAIR_MARKS = [
  'a leader vouches',
  'a follower is the first to apply an entry',
  'a vouched entry is replaced',
  'a read waits for a vouched entry',
] as const;

export class PairMarks {
  readonly #hit: (what: (typeof PAIR_MARKS)[number]) => void;
  /** Terms of the vouched entries that no node has applied, by index. */
  readonly #vouched = new Map<number, number>();

  constructor(hit: (what: (typeof PAIR_MARKS)[number]) => void) {
    this.#hit = hit;
  }

  event(event: WorldEvent): void {
    if (event.type === 'sent') {
      const { message } = event;
      if (message.type === 'ReadIndexResponse' && message.isVouched === true)
        this.#hit('a read waits for a vouched entry');
      if (message.type !== 'Append' || message.vouches !== true) return;
      this.#vouched.set(message.prevIndex, message.term);
      this.#hit('a leader vouches');
    } else if (event.type === 'applied') {
      const { index, term } = event.entry;
      const vouchedTerm = this.#vouched.get(index);
      if (!this.#vouched.delete(index)) return;
      if (vouchedTerm !== term) this.#hit('a vouched entry is replaced');
      else if (event.node.status.role !== 'leader') this.#hit('a follower is the first to apply an entry');
    }
  }
}
