/** Random histories of a shard space, from a seed, with the invariants after every command. */
import { describe, expect, it } from 'vitest';
import * as fc from '../support/property.ts';
import { ShardHarness } from './harness.ts';

type Step = { readonly what: number; readonly random: number; readonly passMs: number };

const step: fc.Arbitrary<Step> = fc.record({
  what: fc.nat(99),
  random: fc.nat(0xffff),
  passMs: fc.constantFrom(0, 0, 1, 100, 900, 3000, 12_000, 61_000),
});

/**
 * Runs one command with a random existing target. Tables in the same state get the same command.
 */
function run(h: ShardHarness, { what, random, passMs }: Step): void {
  h.time += passMs;
  const leases = [...h.space.instances.keys()];
  const lease = leases[random % Math.max(1, leases.length)];
  const shard = random % 64;
  const { owner } = h.shard(shard);
  if (lease === undefined || what < 15) {
    h.join(`i${random % 6}`, { weight: 1 + (random % 3), appVersion: random % 5 === 0 ? '2' : '1' });
  } else if (what < 20) h.leave(lease);
  else if (what < 27) h.end(lease, ...(random % 4 === 0 ? leases.slice(0, 2) : []));
  else if (what < 35) h.acknowledge(lease);
  else if (what < 65)
    h.release(
      lease,
      random % 3 === 0 ? h.owned(lease) : h.owned(lease).filter((one) => h.draining().includes(one)),
      0,
      random % 10 === 0,
    );
  else if (what < 75 && owner !== 0) h.revoke(shard, (shard + 1) % 64);
  else if (what < 82 && h.space.instances.get(lease)?.leaving === false) h.move(shard, lease);
  else if (what < 84) h.table.configure(h.space, { paused: random % 2 === 0 }, h.next());
  else h.table.balance(h.space, h.next());
}

describe('a shard space', () => {
  it('has one owner for each shard and tokens that only grow, and continues the same after a restart', async () => {
    await fc.assert(
      fc.property(fc.array(step, { minLength: 20, maxLength: 120 }), (steps) => {
        const h = new ShardHarness();
        const restarted = new ShardHarness();
        let tokens = h.space.shards.map(({ token }) => token);
        for (const one of steps) {
          const owners = h.space.shards.map(({ owner }) => owner);
          const { version } = h.space.record;
          run(h, one);
          restarted.restart();
          run(restarted, one);
          expect(restarted.dump()).toBe(h.dump());
          const faults: string[] = [];
          const holds = (isTrue: boolean, what: string): void => {
            if (!isTrue) faults.push(what);
          };
          for (const [shard, { owner, token, next, pinned, drainVersion }] of h.space.shards.entries()) {
            const before = tokens[shard] as number;
            holds(token >= before, `the token of ${shard} falls`);
            holds(
              owner === 0 || owner === owners[shard] || token > before,
              `${shard} has a new owner under an old token`,
            );
            holds(token === before || token > version, `the token of ${shard} is older than the map before it`);
            for (const lease of [owner, next, pinned]) {
              holds(lease === 0 || h.space.instances.has(lease), `${shard} names ${lease}, which is gone`);
            }
            holds(h.space.instances.get(next)?.leaving !== true, `${shard} is planned for ${next}, which leaves`);
            holds(drainVersion <= h.space.record.version, `${shard} drains since a version to come`);
          }
          for (const { lease, leaving } of h.space.instances.values()) {
            holds(!leaving || h.owned(lease).length > 0, `${lease} has left, and is there`);
          }
          expect(faults).toEqual([]);
          expect(h.space.record.version).toBeGreaterThanOrEqual(version);
          tokens = h.space.shards.map(({ token }) => token);
        }
      }),
      { numRuns: 50, seed: 14 },
    );
  });

  it('comes to rest with exact quotas, and every shard owned', async () => {
    await fc.assert(
      fc.property(fc.array(step, { minLength: 5, maxLength: 60 }), (steps) => {
        const h = new ShardHarness();
        for (const one of steps) run(h, one);
        h.table.configure(h.space, { paused: false }, h.next());
        h.join('last');
        for (let i = 0; i < 30; i++) {
          h.drainAll();
          h.pass(10_000);
        }
        expect(h.draining()).toEqual([]);
        expect(h.unowned()).toEqual([]);
        const candidates = h.space.candidates();
        const free = candidates.every(({ pinned }) => pinned === 0);
        const weight = candidates.reduce((sum, one) => sum + one.weight, 0);
        for (const { load, weight: own } of candidates) {
          if (!free) continue;
          expect(load).toBeGreaterThanOrEqual(Math.floor((64 * own) / weight));
          expect(load).toBeLessThanOrEqual(Math.ceil((64 * own) / weight));
        }
      }),
      { numRuns: 80, seed: 15 },
    );
  });
});
