/**
 * The order, repetition and grouping of updates do not matter: nodes with the same updates have the
 * same state.
 */
import { describe, expect, it } from 'vitest';
import type { Member, MemberUpdate } from '../../src/gossip/types.ts';
import * as fc from '../support/property.ts';
import { alive, dead, idOf, incarnationOf, left, Solo, suspect } from './solo.ts';

const MEMBERS = 4;
const COUNTERS = 4;

/** Updates of known members, which are accused only of incarnations that they have had. */
const history: fc.Arbitrary<MemberUpdate[]> = fc
  .array(
    fc.record({
      kind: fc.constantFrom('alive', 'alive', 'suspect', 'suspect', 'dead', 'left'),
      of: fc.integer({ min: 1, max: MEMBERS }),
      by: fc.integer({ min: 1, max: MEMBERS }),
      counter: fc.nat({ max: COUNTERS - 1 }),
    }),
    { maxLength: 24 },
  )
  .map((drawn) => {
    const updates: MemberUpdate[] = [];
    for (const { kind, of, by, counter } of drawn) {
      updates.push(alive(of, counter, { metadata: Uint8Array.of(counter) }));
      if (kind === 'left') updates.push(left(of, counter));
      else if (kind !== 'alive' && of !== by)
        updates.push(kind === 'dead' ? dead(of, by, counter) : suspect(of, by, counter));
    }
    return updates;
  });

/** The same updates in another order, with repetitions, in several messages. */
const retold = history.chain((updates) =>
  fc.record({
    updates: fc.constant(updates),
    order: fc.shuffledSubarray([...updates, ...updates], {
      minLength: 2 * updates.length,
      maxLength: 2 * updates.length,
    }),
    batch: fc.integer({ min: 1, max: 7 }),
  }),
);

function held(solo: Solo): unknown[] {
  const byId = (left: Member, right: Member): number => (left.id < right.id ? -1 : 1);
  return solo.core
    .members()
    .sort(byId)
    .map(({ id, state, incarnation, metadata }) => ({ id, state, incarnation, metadata: [...metadata] }));
}

describe('updates', () => {
  it('in any order, repeated, in any company, give the same table', async () => {
    await fc.assert(
      fc.property(retold, ({ updates, order, batch }) => {
        const [first, second] = [new Solo(MEMBERS + 1), new Solo(MEMBERS + 1, {}, 2)];
        for (const update of updates) first.hear(1, update);
        for (let i = 0; i < order.length; i += batch) second.hear(2, ...order.slice(i, i + batch));
        expect(held(second)).toEqual(held(first));
      }),
    );
  });

  it('the table has the strongest update of each member', async () => {
    const rank = { alive: 0, suspect: 1, dead: 2, left: 3 };
    await fc.assert(
      fc.property(retold, ({ order }) => {
        const solo = new Solo(MEMBERS + 1);
        solo.hear(1, ...order);
        for (let member = 1; member <= MEMBERS; member++) {
          const said = [alive(member), ...order.filter(({ id }) => id === idOf(member))];
          const strongest = said.reduce((most, one) => {
            const newer = one.incarnation - most.incarnation || rank[one.kind] - rank[most.kind];
            return newer > 0 ? one : most;
          });
          expect(solo.core.member(idOf(member))).toMatchObject({
            state: strongest.kind,
            incarnation: strongest.incarnation,
          });
        }
      }),
    );
  });

  it('a repeated update is passed on and verified once', async () => {
    await fc.assert(
      fc.property(history, (updates) => {
        const solo = new Solo(MEMBERS + 1);
        for (const update of updates) solo.hear(1, update);
        const { verifications } = solo.core.stats();
        solo.takeTold();
        const before = held(solo);
        // A suspicion by another member may still count as a confirmation, so all of them are
        // delivered once more first.
        for (const update of updates) solo.hear(2, update);
        const again = solo.core.stats().verifications;
        for (const update of updates) solo.hear(3, update);
        expect(solo.core.stats().verifications).toBe(again);
        expect(again - verifications).toBeLessThanOrEqual(MEMBERS * 2);
        expect(held(solo)).toEqual(before);
        expect(solo.takeTold()).toEqual([]);
      }),
    );
  });

  it('this node refutes every update against it, and has a higher incarnation in the end', async () => {
    const against = fc.array(
      fc.record({ death: fc.boolean(), by: fc.integer({ min: 1, max: MEMBERS }), counter: fc.nat({ max: 6 }) }),
      { maxLength: 20 },
    );
    await fc.assert(
      fc.property(against, (said) => {
        const solo = new Solo(MEMBERS + 1);
        for (const { death, by, counter } of said) {
          const before = solo.core.incarnation;
          solo.hear(by, death ? dead(0, by, counter) : suspect(0, by, counter));
          // Only an update about the current incarnation needs a refutation.
          expect(solo.core.incarnation).toBe(before === incarnationOf(counter) ? before + 1 : before);
          expect(solo.stateOf(0)).toBe('alive');
        }
      }),
    );
  });
});
