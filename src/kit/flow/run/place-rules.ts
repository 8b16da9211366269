/**
 * Decides how the instances share the places of a flow with `concurrency.total`. Pure.
 *
 * Each instance publishes how many places it holds, and whether it waits for more. It keeps a place
 * for its next run without asking, so instances with equal shares write nothing. A free place goes
 * to the waiting instance that holds the fewest, and among those to the one that has waited
 * longest. With 20 places and three busy instances, the shares are 7, 7 and 6, and one place goes
 * round.
 */

/** Value of the key of an instance. */
export interface PlaceShare {
  readonly held: number;
  readonly isWaiting: boolean;
  /** Option of this instance. During a deploy that changes it, the lowest applies. */
  readonly total: number;
}

/** Shares of all instances, the one that was written first at the front. */
export interface PlaceView {
  readonly shares: readonly PlaceShare[];
  /** One of `shares`. */
  readonly own: PlaceShare;
}

export interface PlaceDemand {
  /** Runs that have a place. */
  readonly active: number;
  /** These, and the runs that could use a place now. */
  readonly wanted: number;
}

/** Returns the number of its places that the instance may give to runs. It gives up the others. */
export function usablePlaces(view: PlaceView, { wanted }: PlaceDemand): number {
  const { shares, own } = view;
  const free = freePlaces(view);
  if (free < 0) return Math.max(0, own.held + free);
  const waiting = shares.filter((share) => share !== own && share.isWaiting);
  if (waiting.length > 0 && wanted < own.held) return wanted;
  // A place that is free already shows that the other instance is slow, or dead.
  return free === 0 && waiting.some(({ held }) => held < own.held) ? own.held - 1 : own.held;
}

/** Returns the share that the instance should publish. */
export function nextShare(view: PlaceView, demand: PlaceDemand): PlaceShare {
  const { own } = view;
  const usable = usablePlaces(view, demand);
  const held =
    usable < own.held
      ? Math.min(own.held, Math.max(usable, demand.active))
      : own.held + ownPartOfFree(view, demand.wanted - own.held);
  return { held, isWaiting: demand.wanted > held, total: own.total };
}

function freePlaces({ shares }: PlaceView): number {
  return Math.min(...shares.map(({ total }) => total)) - shares.reduce((sum, { held }) => sum + held, 0);
}

/** Deals the free places to the waiting instances, and returns up to `most` for this one. */
function ownPartOfFree(view: PlaceView, most: number): number {
  const { shares, own } = view;
  const free = freePlaces(view);
  const ownTurn = shares.indexOf(own);
  let part = 0;
  for (; part < most; part++) {
    // The others are filled up to this level before, and one further if they have waited longer.
    const level = own.held + part;
    const before = shares.reduce(
      (sum, { held, isWaiting }, turn) =>
        sum +
        (isWaiting && turn !== ownTurn ? Math.max(0, level - held + Number(turn < ownTurn || !own.isWaiting)) : 0),
      part,
    );
    if (before >= free) break;
  }
  return part;
}
