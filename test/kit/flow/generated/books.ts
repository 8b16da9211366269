/**
 * Books of one run: what the providers and the database have done, once for each idempotency key.
 */
import { Deadlines } from './deadlines.ts';

export const HOUR_MS = 3_600_000;

export interface Booking {
  readonly effect: string;
  /** Milliseconds since 1970. */
  readonly at: number;
  /** A failover of the database has lost the transaction. */
  readonly isLost?: boolean;
}

export interface Reversal {
  readonly effect: string;
  /** Result of the step that the undo has got. */
  readonly result: unknown;
  /** Number of results in a variable of the flow. Null if the undo does not read it. */
  readonly results: number | null;
}

export function receiptOf(effect: string): string {
  return `receipt of ${effect}`;
}

export class Books {
  readonly bookings = new Map<string, Booking>();
  readonly reversals = new Map<string, Reversal>();
  /** Marks and caches that the function has come to. */
  readonly passed = new Set<string>();
  /** Those that the run had passed when all was quiet, so that its journal shows it. */
  stored = new Set<string>();
  readonly deadlines = new Deadlines();
  /** Effect of a busy step → time of its first attempt. */
  readonly busySince = new Map<string, number>();
  /** Caches that have failed. */
  readonly failedCaches = new Set<string>();
  /** Step or undo that an operator has to settle, with the work to do by hand. */
  trouble: { readonly step: string; readonly byHand: () => void } | null = null;
  /** Time of the first attempt of a slow undo. */
  undoFailsSince: number | null = null;
  /** Times at which the provider has reversed a step. */
  readonly undoneAt: number[] = [];
  /** Time at which an operator last resolved a stop. */
  decidedAt = 0;
  calls = 0;
  /** Time of the first call of the function. */
  calledAt = Infinity;
  hasThrown = false;

  book(key: string, booking: Booking): string {
    if (!this.bookings.has(key)) this.bookings.set(key, booking);
    return receiptOf(booking.effect);
  }

  reverse(key: string, reversal: Reversal): void {
    if (!this.reversals.has(key)) this.reversals.set(key, reversal);
  }
}
