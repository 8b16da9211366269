/** The rules by which instances share the places of a flow, under seeded schedules. */
import { expect, test } from 'vitest';

import { nextShare, usablePlaces, type PlaceShare } from '../../../../src/kit/flow/run/place-rules.ts';
import { TicketLine } from '../../../../src/kit/flow/run/ticket-line.ts';
import { Random } from '../../../../src/testing/random.ts';

const below = (random: Random, end: number) => Math.floor(random.float() * end);

interface Instance {
  share: PlaceShare;
  active: number;
  queued: number;
  served: number;
}

/** The instances are in the order of their last writes. */
class Fleet {
  instances: Instance[];
  writes = 0;

  constructor(queues: readonly number[], total: number) {
    this.instances = queues.map((queued) => ({
      share: { held: 0, isWaiting: false, total },
      active: 0,
      queued,
      served: 0,
    }));
  }

  settle(): void {
    for (let before = -1; before < this.writes;) {
      before = this.writes;
      for (const instance of this.instances) this.review(instance);
      if (this.writes > 100_000) throw new Error('the shares do not settle');
    }
  }

  review(instance: Instance): void {
    const view = { own: instance.share, shares: this.instances.map(({ share }) => share) };
    const demand = { active: instance.active, wanted: instance.active + instance.queued };
    const next = nextShare(view, demand);
    const limit = next.held > view.own.held ? next.held : usablePlaces(view, demand);
    for (; instance.active < limit && instance.queued > 0; instance.active++) instance.queued--;
    if (next.held === view.own.held && next.isWaiting === view.own.isWaiting) return;
    instance.share = next;
    this.instances = [...this.instances.filter((each) => each !== instance), instance];
    this.writes++;
  }

  end(instance: Instance): void {
    instance.active--;
    instance.served++;
    this.review(instance);
  }

  sum(of: (instance: Instance) => number): number {
    return this.instances.reduce((sum, each) => sum + of(each), 0);
  }
}

test.each(Array.from({ length: 30 }, (_, seed) => seed))('no place is exceeded or left idle, seed %i', (seed) => {
  const random = new Random(seed);
  const total = 1 + below(random, 12);
  const fleet = new Fleet(
    Array.from({ length: 1 + below(random, 6) }, () => 0),
    total,
  );
  for (let step = 0; step < 300; step++) {
    const instance = fleet.instances[below(random, fleet.instances.length)]!;
    if (below(random, 12) === 0) instance.queued += below(random, 10);
    else if (instance.active > 0) fleet.end(instance);
    expect(fleet.sum(({ share }) => share.held)).toBeLessThanOrEqual(total);
    expect(instance.active).toBeLessThanOrEqual(instance.share.held);
    if (below(random, 3) > 0) continue;
    fleet.settle();
    expect(fleet.sum(({ active }) => active)).toBe(
      Math.min(
        total,
        fleet.sum(({ active, queued }) => active + queued),
      ),
    );
  }
});

test.each([
  [1, 3],
  [2, 5],
  [20, 3],
  [20, 2],
])('%i places serve %i busy instances in turn', (total, count) => {
  const fleet = new Fleet(
    Array.from({ length: count }, () => 100_000),
    total,
  );
  let writes = 0;
  for (let round = 0; round < 300; round++) {
    fleet.settle();
    if (round === 100) ({ writes } = fleet);
    for (const [instance, active] of fleet.instances.map((each) => [each, each.active] as const)) {
      for (let i = 0; i < active; i++, fleet.settle()) fleet.end(instance);
    }
  }
  const served = fleet.instances.map((each) => each.served);
  expect(Math.min(...served)).toBeGreaterThan(0.8 * Math.max(...served));
  // Equal shares need no write.
  expect(fleet.writes === writes).toBe(total % count === 0);
});

test('the tickets of a line leave by priority, and then by arrival', () => {
  interface Ticket {
    priority: number;
    next: Ticket | null;
  }
  const random = new Random(1);
  const line = new TicketLine<Ticket>();
  let model: Ticket[] = [];
  for (let step = 0; step < 2000; step++) {
    if (below(random, 2) === 0 || model.length === 0) {
      const ticket = { priority: below(random, 5) - 2, next: null };
      line.add(ticket);
      model = [...model, ticket].toSorted((a, b) => b.priority - a.priority);
    } else {
      line.removeFirst();
      model.shift();
    }
    expect(line.first).toBe(model[0]);
    expect(line.size).toBe(model.length);
  }
});
