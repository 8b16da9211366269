/**
 * Faults that wait for the worst moment. A holder that forgets its fence does harm only if it is
 * paused between its read and its write, a millisecond that a random pause hardly ever hits. The
 * lab reads along on all links of the instances, so it can pause the holder just as the answer to
 * its read arrives. Each function resolves with null if its moment does not come.
 */
import { setTimeout as delay } from 'node:timers/promises';

import type { Exchange, Tap } from '../network/link.ts';
import type { Holders, LeasedHolding } from '../service/holders.ts';
import type { Instance } from '../service/instance.ts';
import type { Chance, Fault, Lab, Mark } from '../types.ts';
import { holdsWithin } from '../until.ts';
import { others } from './cut.ts';

/** Time for which a holder may read nothing, before it is paused at a random moment. */
const READ_WAIT_MS = 500;
/** A longer TTL would make the run last for minutes. */
const MAX_TTL_MS = 60_000;
/** A new leader counts each lease anew, and a busy one is late. */
const EXPIRY_SLACK_MS = 10_000;
const SUCCESSOR_WAIT_MS = 2000;
const SUCCESSOR_WORK_MS = 200;
const LEASE_POLL_MS = 100;
const ASK_TIMEOUT_MS = 2000;
/** Below the election timeout, and above the time that a client needs to try the other nodes. */
const LAG_MS = 500;

/** Parts of the lab that an aimed fault uses. */
export interface Scope {
  readonly lab: Lab;
  readonly instances: readonly Instance[];
  readonly holders: Holders;
  /** Taps of all links. */
  readonly taps: Set<Tap>;
}

export interface HolderAim {
  /** Name of the lock, election or shard space. Default: any. */
  readonly name?: string | undefined;
  /** Prefers the moment after a read from the cluster to a random moment. */
  readonly isAfterRead: boolean;
  readonly timeoutMs: number;
  readonly chance: Chance;
}

/** Resolves when the lease of the paused holder has expired, and a successor has worked. */
export async function pauseHolder(scope: Scope, aim: HolderAim): Promise<Fault | null> {
  const { lab, instances, holders } = scope;
  const { name, isAfterRead, timeoutMs, chance } = aim;
  const deadline = performance.now() + timeoutMs;
  const awake = (holding: LeasedHolding): Instance | undefined =>
    instances.find((each) => each.name === holding.instance && each.alive && !each.paused);
  for (let waitsForRead = isAfterRead; performance.now() < deadline && !lab.signal.aborted; waitsForRead = false) {
    let holding = waitsForRead ? await pauseAfterRead(scope, name) : undefined;
    if (holding === undefined) {
      await delay(chance.between(1, 5));
      const candidates = holders.current(name).filter((each) => awake(each) !== undefined);
      if (candidates.length === 0) continue;
      holding = chance.pick(candidates);
      awake(holding)!.pause();
    }
    const startedAt = performance.now();
    const instance = instances.find((each) => each.name === holding.instance)!;
    if (await outlast(scope, holding)) {
      return {
        what: `${instance.name} was paused while it held ${holding.what}, until that had expired`,
        targets: [instance.name],
        startedAt,
        heal: async () => instance.resume(),
      };
    }
    instance.resume();
  }
  return null;
}

/** Pauses the next holder that gets an answer to a read, before it can see the answer. */
async function pauseAfterRead(
  { lab, instances, holders, taps }: Scope,
  name?: string,
): Promise<LeasedHolding | undefined> {
  let found: LeasedHolding | undefined;
  const tap: Tap = ({ link, method, status }) => {
    if (method !== 'GET' || status === null) return;
    const instance = instances.find((each) => each.name === link.from && !each.paused);
    found = holders.current(name).findLast((each) => each.instance === instance?.name);
    if (found === undefined) return;
    taps.delete(tap);
    instance!.pause();
  };
  taps.add(tap);
  await holdsWithin(READ_WAIT_MS, lab.signal, () => found !== undefined);
  taps.delete(tap);
  return found;
}

/** Waits for the expiry. Returns false if the holder had released, or holds for too long. */
async function outlast({ lab, holders }: Scope, holding: LeasedHolding): Promise<boolean> {
  const granted = holders.all.length;
  // A release that was sent just before the pause arrives during this call.
  const ttlMs = await ttlOf(lab, holding.lease);
  if (ttlMs === 0) holders.end(holding, false);
  if (ttlMs === null || ttlMs > MAX_TTL_MS || holding.to < Infinity) return false;
  await holdsWithin(ttlMs + EXPIRY_SLACK_MS, lab.signal, async () => {
    await delay(LEASE_POLL_MS);
    if (holding.to === Infinity && (await ttlOf(lab, holding.lease)) === 0) holders.end(holding, true);
    return holding.to < Infinity;
  });
  if (!holding.hasExpired) return false;
  // The successor of a leader or of an owner of shards does not release, and gets the whole time.
  const isSuccessor = ({ name, instance }: LeasedHolding): boolean =>
    name === holding.name && instance !== holding.instance;
  await holdsWithin(SUCCESSOR_WAIT_MS, lab.signal, () =>
    holders.all.slice(granted).some((each) => isSuccessor(each) && each.to < Infinity),
  );
  await delay(SUCCESSOR_WORK_MS);
  return true;
}

/** Returns 0 if the lease has ended, and null if the cluster does not answer. */
async function ttlOf(lab: Lab, lease: string): Promise<number | null> {
  for (const { url } of lab.nodes.filter(({ alive, paused }) => alive && !paused)) {
    try {
      const response = await fetch(`${url}/v1/leases/${lease}`, { signal: AbortSignal.timeout(ASK_TIMEOUT_MS) });
      const { ttlMs, code } = (await response.json()) as { readonly ttlMs?: number; readonly code?: string };
      if (code === 'ERR_LEASE_NOT_FOUND') return 0;
      if (ttlMs !== undefined) return ttlMs;
    } catch {
      // Another fault affects this node, so the next one is asked.
    }
  }
  return null;
}

/**
 * Loses the first successful answer to each kind of write. `servers`: names of the instances whose
 * answers are lost; null for the nodes.
 */
export async function loseAnswers(
  { lab, instances, taps }: Scope,
  servers: readonly string[] | null,
  timeoutMs: number,
): Promise<Fault | null> {
  const startedAt = performance.now();
  const names = servers ?? lab.nodes.map(({ name }) => name);
  const kinds = new Set<string>();
  const marks: Mark[] = [];
  const tap: Tap = (exchange) => {
    const { link, method, path, status } = exchange;
    if (method === 'GET' || status === null || status >= 300 || !names.includes(link.to)) return;
    const kind = servers === null ? kindOf(exchange) : method;
    if (kinds.has(kind)) return;
    kinds.add(kind);
    exchange.drop();
    const target = servers === null ? link.from : link.to;
    marks.push({ target, at: performance.now(), text: `answer to ${method} ${path} lost` });
  };
  taps.add(tap);
  const heal = async (): Promise<void> => void taps.delete(tap);
  if (!(await holdsWithin(timeoutMs, lab.signal, () => marks.length > 0))) return await heal().then(() => null);
  const what = `answers of the ${servers === null ? 'cluster' : 'service'} were lost after the write had been applied`;
  return { what, targets: servers ?? instances.map(({ name }) => name), startedAt, marks, heal };
}

/** Such as `POST locks acquire` or `PUT kv`: the route without names and keys. */
function kindOf({ method, path }: Exchange): string {
  const [, , group = '', , ...rest] = path.split('/');
  return `${method} ${group} ${method === 'POST' ? (rest.at(-1) ?? '') : ''}`;
}

/**
 * A node answers a write only after it has applied the write, so even a stale read is up to date at
 * the node that granted the lock. It is wrong only after the client has changed to another node. So
 * this fault delays a follower that the instance does not use, and lets reads fail everywhere else.
 */
export async function lagNode({ lab, taps }: Scope, instance: Instance, timeoutMs: number): Promise<Fault | null> {
  let inUse: string | null = null;
  const watch: Tap = ({ link, method, status }) => {
    if (link.from === instance.name && method !== 'GET' && status !== null) inUse = link.to;
  };
  taps.add(watch);
  await holdsWithin(timeoutMs, lab.signal, () => inUse !== null);
  taps.delete(watch);
  const leader = await lab.leader();
  const followers = leader === null ? [] : others(lab, leader).filter(({ alive, paused }) => alive && !paused);
  const follower = followers.find(({ name }) => name !== inUse) ?? followers[0];
  if (follower === undefined) return null;
  const startedAt = performance.now();
  const setLag = async (isOn: boolean): Promise<void> => {
    for (const from of others(lab, follower))
      await lab.network.shape(from, follower, isOn ? { delayMs: LAG_MS } : null);
  };
  await setLag(true);
  await delay(LAG_MS);
  const marks: Mark[] = [];
  const divert: Tap = (exchange) => {
    const { link, method, path, status, request } = exchange;
    if (link.from !== instance.name || method !== 'GET' || status !== null) return;
    if (link.to !== follower.name) exchange.drop();
    else {
      const kind = request.includes('consistency=stale') ? 'stale read' : 'read';
      marks.push({ target: instance.name, at: performance.now(), text: `${kind} at ${follower.name}: GET ${path}` });
    }
  };
  taps.add(divert);
  return {
    what: `${follower.name} lagged by ${LAG_MS} ms, and ${instance.name} could read only there`,
    targets: [follower.name, instance.name],
    startedAt,
    marks,
    heal: async () => {
      taps.delete(divert);
      await setLag(false);
    },
  };
}
