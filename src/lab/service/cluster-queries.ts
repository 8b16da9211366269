/** Asks the lab's cluster about leases and shards, at whichever node answers. */
import { setTimeout as delay } from 'node:timers/promises';

import type { ShardMap } from '../../api/shards.ts';
import type { Scope } from '../faults/scope.ts';
import type { Lab } from '../types.ts';
import { holdsWithin } from '../until.ts';
import type { LeasedHolding } from './holders.ts';

/** A longer TTL would make the run last for minutes. */
const MAX_TTL_MS = 60_000;
/** A new leader counts each lease anew, and a busy one is late. */
const EXPIRY_SLACK_MS = 10_000;
const LEASE_POLL_MS = 100;
const ASK_TIMEOUT_MS = 2000;
/** If many shards are lost together, their rest ends by itself within this time. */
const SHORT_REST_MS = 1200;
const MOVES_AT_ONCE = 16;

/** Waits for the expiry. Returns false if the holder had released, or holds for too long. */
export async function awaitExpiry({ lab, holders }: Scope, holding: LeasedHolding): Promise<boolean> {
  // A release that was sent just before the fault arrives during this call.
  const ttlMs = await ttlOf(lab, holding.lease);
  if (ttlMs === 0) holders.end(holding, false);
  if (ttlMs === null || ttlMs > MAX_TTL_MS || holding.to < Infinity) return false;
  await holdsWithin(ttlMs + EXPIRY_SLACK_MS, lab.signal, async () => {
    await delay(LEASE_POLL_MS);
    if (holding.to === Infinity && (await ttlOf(lab, holding.lease)) === 0) holders.end(holding, true);
    return holding.to < Infinity;
  });
  return holding.hasExpired;
}

/**
 * After three lost owners in a row, the cluster suspects a shard of killing them, and lets it rest
 * for up to a minute. Here the lab has killed them. So it moves such shards to an instance, as an
 * operator would. Returns the map from before the moves; null if there is none.
 */
export async function wakeShards(lab: Lab, space: string): Promise<ShardMap | null> {
  const route = `shards/${encodeURIComponent(space)}`;
  let map = await ask<ShardMap>(lab, route);
  if (map?.owners?.some(({ waitUntil }) => waitUntil !== null) === true) {
    await delay(SHORT_REST_MS);
    map = await ask<ShardMap>(lab, route);
  }
  if (map?.owners === undefined) return null;
  const to = map.instances?.findLast(({ leaving }) => !leaving)?.lease;
  const resting = map.owners.filter(({ waitUntil }) => waitUntil !== null);
  while (to !== undefined && resting.length > 0 && !lab.signal.aborted) {
    await Promise.all(resting.splice(0, MOVES_AT_ONCE).map(({ shard }) => ask(lab, `${route}/move`, { shard, to })));
  }
  return map as ShardMap;
}

/** Returns 0 if the lease has ended, and null if the cluster does not answer. */
async function ttlOf(lab: Lab, lease: string): Promise<number | null> {
  const answer = await ask<{ ttlMs: number; code: string }>(lab, `leases/${lease}`);
  return answer?.code === 'ERR_LEASE_NOT_FOUND' ? 0 : (answer?.ttlMs ?? null);
}

async function ask<Body>(lab: Lab, route: string, sent?: object): Promise<Partial<Body> | null> {
  const post = sent && { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(sent) };
  for (const { url } of lab.nodes.filter(({ alive, paused }) => alive && !paused)) {
    try {
      const response = await fetch(`${url}/v1/${route}`, { ...post, signal: AbortSignal.timeout(ASK_TIMEOUT_MS) });
      const body = (await response.json()) as Partial<Body>;
      if (response.status < 500) return body;
    } catch {
      // Another fault affects this node, so the next one is asked.
    }
  }
  return null;
}
