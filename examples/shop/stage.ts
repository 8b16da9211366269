/** Stage of a scenario: the shop, its customers, and the options. */
import type { Regulars } from './customers.ts';
import type { Shop } from './shop.ts';

export interface Stage {
  readonly shop: Shop;
  /** Customers who order while something happens. */
  readonly regulars: Regulars;
  /** Numbers in [0, 1). */
  readonly random: () => number;
  readonly log: (line: string) => void;
  /** PostgreSQL server of the shop, if the shop has started it. */
  readonly server: { kill(): void; copyToReplica(): Promise<void>; failOver(): void } | null;
  readonly kills: number;
  readonly outageMs: number;
  /**
   * Called by a scenario that loses data, with all that needs a person. The scenario has then
   * checked the books itself.
   */
  readonly leave: (tasks: readonly string[]) => void;
}
