/** Coverage marks of commits by a follower, which the simulators of cores and clusters share. */
import type { NodeView, WorldEvent } from '../support/invariants/world.ts';

export const PAIR_MARKS = [
  'a leader vouches',
  'a follower is the first to apply an entry',
  'a vouched entry is replaced',
  'a read waits for a vouched entry',
  'a read passes a vouched entry',
] as const;

function keyOf({ node, token }: { readonly node: NodeView; readonly token: number }): string {
  return `${node.id}:${node.starts}:${token}`;
}

export class PairMarks {
  readonly #hit: (what: (typeof PAIR_MARKS)[number]) => void;
  /** Terms of the vouched entries that no node has applied, by index. */
  readonly #vouched = new Map<number, number>();
  /** Last vouched entry that no node had applied when a read began. */
  readonly #reads = new Map<string, { readonly term: number; readonly index: number }>();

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
    } else if (event.type === 'readAsked') {
      const { term } = event.node.status;
      const open = [...this.#vouched].filter(([, vouchedTerm]) => vouchedTerm === term).map(([index]) => index);
      if (open.length > 0) this.#reads.set(keyOf(event), { term, index: Math.max(...open) });
    } else if (event.type === 'readReleased' || event.type === 'readRefused') {
      const open = this.#reads.get(keyOf(event));
      this.#reads.delete(keyOf(event));
      if (event.type === 'readReleased' && open?.term === event.node.status.term && event.index < open.index)
        this.#hit('a read passes a vouched entry');
    } else if (event.type === 'applied') {
      const { index, term } = event.entry;
      const vouchedTerm = this.#vouched.get(index);
      if (!this.#vouched.delete(index)) return;
      if (vouchedTerm !== term) this.#hit('a vouched entry is replaced');
      else if (event.node.status.role !== 'leader') this.#hit('a follower is the first to apply an entry');
    }
  }
}
