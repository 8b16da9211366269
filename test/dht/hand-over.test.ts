/** Cores whose driver knows which peers run, through generated starts, restarts and deaths. */
import { expect, test } from 'vitest';
import { compareDistance } from '../../src/dht/id.ts';
import {
  createDht,
  type Contact,
  type Dht,
  type DhtId,
  type DhtTuning,
  type QueryResult,
} from '../../src/dht/index.ts';
import { dhtIdOf, keyOf } from '../../src/node/dht/names.ts';
import { Random } from '../../src/testing/random.ts';

const VALUE = Uint8Array.of(1);
const contactOf = (peerId: string): Contact => ({ id: dhtIdOf(peerId), peerId, name: peerId, addresses: [] });

/** Delivers each message at once, and tells all cores of each change. */
class Fleet {
  readonly running = new Map<string, { readonly dht: Dht; readonly contact: Contact; readonly epoch: number }>();
  nowMs = 0;
  stores = 0;
  /** Number of next records that get lost. */
  losses = 0;
  /** All messages from the first node to the second get lost. */
  cut: readonly [string, string] | null = null;
  result: QueryResult | null = null;
  readonly #tuning: Partial<DhtTuning>;

  constructor(tuning: Partial<DhtTuning> = {}) {
    this.#tuning = tuning;
  }

  start(peerId: string): Dht {
    const dht = createDht({
      peerId,
      clusterId: '1',
      idOf: (id) => this.running.get(id)?.contact.id ?? dhtIdOf(id),
      sign: () => VALUE,
      verify: () => true,
      random: () => 0.5,
      wallMs: () => this.nowMs,
      vouches: (id) => this.running.has(id),
      epochOf: (id) => this.running.get(id)?.epoch ?? null,
      isOrphan: (record) => record.kind === 'provider' && !this.running.has(record.peerId),
      tuning: this.#tuning,
    });
    const contact = contactOf(peerId);
    this.running.set(peerId, { dht, contact, epoch: (this.running.get(peerId)?.epoch ?? 0) + 1 });
    for (const other of this.running.values()) {
      dht.addContact(other.contact, this.nowMs);
      other.dht.addContact(contact, this.nowMs);
      other.dht.peersChanged(this.nowMs);
    }
    return dht;
  }

  kill(peerId: string): void {
    this.running.delete(peerId);
    for (const { dht } of this.running.values()) dht.removeContact(peerId);
  }

  advance(ms: number): void {
    const endMs = this.nowMs + ms;
    do {
      while (this.#deliver());
      const dueMs = Math.min(endMs, ...Array.from(this.running.values(), ({ dht }) => dht.nextTickMs()));
      this.nowMs = Math.max(this.nowMs, dueMs);
      for (const { dht } of this.running.values()) dht.tick(this.nowMs);
    } while (this.nowMs < endMs);
  }

  /** Returns those of the 20 closest nodes that lack the value. */
  lacking(key: DhtId): string[] {
    return [...this.running.values()]
      .toSorted((one, other) => compareDistance(key, one.contact.id, other.contact.id))
      .slice(0, 20)
      .filter(({ dht }) => dht.kept('value', key).length === 0)
      .map(({ contact }) => contact.peerId);
  }

  #deliver(): boolean {
    let hasSent = false;
    for (const { dht, contact } of this.running.values()) {
      for (const effect of dht.takeEffects()) {
        if (effect.type === 'result') this.result = effect;
        if (effect.type !== 'send') continue;
        hasSent = true;
        if (this.cut?.[0] === contact.peerId && this.cut[1] === effect.to.peerId) continue;
        if (effect.message.type === 'Store') this.stores++;
        if (effect.message.type === 'Store' && this.losses > 0) this.losses--;
        else this.running.get(effect.to.peerId)?.dht.receive(contact, effect.message, this.nowMs);
      }
    }
    return hasSent;
  }
}

function filled(size: number, values: number): { fleet: Fleet; keys: DhtId[] } {
  const fleet = new Fleet({ maxRecordsPerPeer: 1024 });
  const [first] = Array.from({ length: size }, (_, i) => fleet.start(`p${i}`));
  const keys = Array.from({ length: values }, (_, i) => keyOf(`key${i}`));
  for (const key of keys) {
    first!.put({ key, value: VALUE, seq: 1, republish: false }, fleet.nowMs);
    fleet.advance(1);
  }
  return { fleet, keys };
}

test.each([3, 8, 28])('a second after each change among %i nodes, the closest 20 have each value', (size) => {
  const seed = Number(process.env['KVORUM_TEST_SEED'] ?? 1) + size;
  const random = new Random(seed);
  const { fleet, keys } = filled(size, 5);
  for (let step = 0; step < 30; step++) {
    const hit = [...fleet.running.keys()].filter(() => random.float() < 0.3).slice(0, Math.min(size - 1, 19));
    for (const [i, peerId] of hit.entries()) {
      const isRestart = random.float() < 0.5;
      if (!isRestart) fleet.kill(peerId);
      fleet.start(isRestart ? peerId : `p${step}-${i}`);
    }
    fleet.advance(1000);
    expect(
      keys.flatMap((key) => fleet.lacking(key)),
      `seed ${seed}, step ${step}`,
    ).toEqual([]);
  }
});

test('a new process gets each record from at most three holders, and then nothing', () => {
  const { fleet, keys } = filled(8, 300);
  fleet.stores = 0;
  fleet.start('p5');
  fleet.advance(1000);
  expect(keys.flatMap((key) => fleet.lacking(key))).toEqual([]);
  fleet.advance(120_000);
  expect(fleet.stores).toBeLessThanOrEqual(3 * keys.length);
});

test('a record that gets lost is sent again', () => {
  const { fleet, keys } = filled(2, 5);
  fleet.losses = 2;
  fleet.start('p1');
  fleet.advance(8000);
  expect(keys.flatMap((key) => fleet.lacking(key))).toEqual([]);
});

test('the last holder goes on until each new process has the record', () => {
  const { fleet, keys } = filled(8, 10);
  fleet.advance(1000);
  fleet.kill('p0');
  for (let i = 2; i < 8; i++) fleet.start(`p${i}`);
  fleet.cut = ['p1', 'p7'];
  fleet.advance(1000);
  fleet.cut = null;
  fleet.advance(5000);
  expect(keys.flatMap((key) => fleet.lacking(key))).toEqual([]);
});

test('among three nodes, a new process passes on what the last holder could not', () => {
  const { fleet, keys } = filled(3, 5);
  fleet.start('p1');
  fleet.start('p2');
  fleet.cut = ['p0', 'p2'];
  fleet.advance(150);
  fleet.kill('p0');
  fleet.advance(1000);
  expect(keys.flatMap((key) => fleet.lacking(key))).toEqual([]);
});

test('providers that are gone take no place of a running one, in a store or in an answer', () => {
  const fleet = new Fleet();
  const key = keyOf('payments');
  const reader = fleet.start('reader');
  for (let i = 0; i < 300; i++) {
    fleet.start(`p${i}`).provide({ key, value: VALUE }, fleet.nowMs);
    fleet.advance(200);
    expect(fleet.result).toMatchObject({ stored: 2 });
    reader.findProviders(key, fleet.nowMs);
    fleet.advance(1);
    expect(fleet.result?.records.map(({ peerId }) => peerId)).toEqual([`p${i}`]);
    fleet.kill(`p${i}`);
  }
});
