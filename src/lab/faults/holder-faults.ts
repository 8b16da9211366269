/**
 * Faults that take a lease away from its holder. A holder that forgets its fence does harm only if
 * it is paused between its read and its write, a millisecond that a random pause hardly ever hits.
 * The lab reads along on all links of the instances, so it can pause the holder just as the answer
 * to its read arrives. The fault lasts until the lease has expired, and a successor has worked.
 */
import { setTimeout as delay } from 'node:timers/promises';

import type { Tap } from '../network/link.ts';
import { awaitExpiry, wakeShards } from '../service/cluster-queries.ts';
import type { LeasedHolding } from '../service/holders.ts';
import type { Instance } from '../service/instance.ts';
import type { Chance, Fault } from '../types.ts';
import { holdsWithin } from '../until.ts';
import type { Scope } from './scope.ts';

/** Time for which a holder may read nothing. Then a write will do, and later a random moment. */
const READ_WAIT_MS = 500;
const WRITE = /^\/v1\/(?:kv|txn)\b/u;
const SUCCESSOR_WAIT_MS = 2000;
const SUCCESSOR_WORK_MS = 200;

export interface HolderAim {
  /** Pauses the holder or cuts it off, at once. */
  readonly inject: (instance: Instance) => Fault;
  /** Name of the lock, election or shard space. Default: any. */
  readonly name?: string | undefined;
  /** Prefers the moment after a read from the cluster to a random moment. */
  readonly isAfterRead: boolean;
  readonly timeoutMs: number;
  readonly chance: Chance;
}

interface Hit {
  readonly holding: LeasedHolding;
  readonly fault: Fault;
}

/** Resolves with null if no holder was found whose lease then expired. */
export async function hitHolder(scope: Scope, aim: HolderAim): Promise<Fault | null> {
  const deadline = performance.now() + aim.timeoutMs;
  let waitsForRead = aim.isAfterRead;
  for (; performance.now() < deadline && !scope.lab.signal.aborted; waitsForRead = false) {
    const hit = await (waitsForRead ? hitAfterRead : hitAtRandom)(scope, aim);
    if (hit === undefined) continue;
    const { holding, fault } = hit;
    const startedAt = performance.now();
    if (await outlast(scope, holding)) {
      return { startedAt, ...fault, what: `${fault.what} while it held ${holding.what}, until that had expired` };
    }
    await fault.heal();
  }
  return null;
}

/** Waits for the expiry, and for the work of a successor. Returns false if there is no expiry. */
export async function outlast(scope: Scope, holding: LeasedHolding): Promise<boolean> {
  const { lab, holders, pausedShares } = scope;
  const granted = holders.all.length;
  const isShare = holding.token === null;
  if (isShare && awake(scope, holding.instance) === undefined) pausedShares.add(holding);
  try {
    if (!(await awaitExpiry(scope, holding))) return false;
    if (isShare) await wakeShards(lab, holding.name);
  } finally {
    pausedShares.delete(holding);
  }
  // The successor of a leader or of an owner of shards does not release, and gets the whole time.
  const isSuccessor = ({ name, instance }: LeasedHolding): boolean =>
    name === holding.name && instance !== holding.instance;
  await holdsWithin(SUCCESSOR_WAIT_MS, lab.signal, () =>
    holders.all.slice(granted).some((each) => isSuccessor(each) && each.to < Infinity),
  );
  await delay(SUCCESSOR_WORK_MS);
  return true;
}

function awake({ instances }: Scope, name: string): Instance | undefined {
  return instances.find((each) => each.name === name && each.alive && !each.paused);
}

async function hitAtRandom(scope: Scope, { inject, name, chance }: HolderAim): Promise<Hit | undefined> {
  await delay(chance.between(1, 5));
  const candidates = scope.holders.current(name).filter(({ instance }) => awake(scope, instance) !== undefined);
  if (candidates.length === 0) return undefined;
  const holding = chance.pick(candidates);
  return { holding, fault: inject(awake(scope, holding.instance)!) };
}

/** Hits the next holder that gets an answer to a read, before it can see the answer. */
async function hitAfterRead(scope: Scope, { inject, name }: HolderAim): Promise<Hit | undefined> {
  const { lab, holders, taps } = scope;
  const since = performance.now();
  let hit: Hit | undefined;
  const tap: Tap = ({ link, method, path, status }) => {
    const at = performance.now();
    if (status === null || !(method === 'GET' || (at - since > READ_WAIT_MS && WRITE.test(path)))) return;
    const instance = awake(scope, link.from);
    const holding = holders.current(name).findLast((each) => each.instance === instance?.name);
    if (holding === undefined) return;
    taps.delete(tap);
    const marks = [{ target: link.from, at, text: `answer to ${method} ${path}` }];
    hit = { holding, fault: { ...inject(instance!), startedAt: at, marks } };
  };
  taps.add(tap);
  await holdsWithin(2 * READ_WAIT_MS, lab.signal, () => hit !== undefined);
  taps.delete(tap);
  return hit;
}
