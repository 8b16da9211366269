/** Below feature level 10, a full store gives the results of 0.9.0, so mixed members agree. */
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import type { TxnStep } from '../../src/kv/types.ts';
import { Machine } from '../../src/machine/machine.ts';
import type { Operation } from '../../src/machine/types.ts';
import { Random } from '../../src/testing/random.ts';
import { MemoryView } from '../support/kv/memory-view.ts';
import { needs } from '../support/needs.ts';
import { history, releasedVersion } from '../support/processes/released-version.ts';
import { TEST_SEED } from '../support/seed.ts';
import { ACQUIRE, command, entry, plain, put } from './harness.ts';

const RELEASE = '5805204';
const RUN = 'kit/s/shop/f/7/pay/';

function generate(random: Random, leases: readonly string[]): Operation {
  const run = (): string => `${RUN}${random.between(0, 3)}/`;
  const key = (): string => random.pick([`k/`, '_', `${run()}m/`, `${run()}s/`]) + random.between(0, 40);
  const lease = (): string | null => (leases.length > 0 && random.chance(0.1) ? random.pick(leases) : null);
  const write = () => put(random.chance(0.1) ? run() : key(), 'x'.repeat(random.pick([0, 30, 500, 4500])), lease());
  const step = (): TxnStep => (random.chance(0.8) ? { ...write() } : { type: 'delete', key: key(), prev: false });
  const steps = (): TxnStep[] => {
    const all = Array.from({ length: random.between(1, 3) }, step);
    return [...new Map(all.map((each) => ['key' in each ? each.key : '', each])).values()];
  };
  const nested = () => ({ ...write(), keepValue: false, keepLease: false });
  const owner = random.chance(0.5) ? '"app"' : null;
  const kinds: (() => Operation)[] = [
    write,
    write,
    () => ({ type: 'txn', compare: [], then: steps(), otherwise: [] }),
    () => ({
      type: 'txn',
      compare: [{ target: 'version', key: run(), operator: '>', value: 0 }],
      then: steps(),
      otherwise: [],
    }),
    () => ({ type: 'nestedTxn', compare: [], then: [nested()], otherwise: [] }),
    () => ({ type: 'leaseGrant', ttlMs: random.pick([10_000, 86_400_000]), owner }),
    () => ({ type: 'counterAdd', name: key(), delta: 1 }),
    () => ({ ...ACQUIRE, name: key(), owner }),
  ];
  if (random.chance(0.005)) return { type: 'deleteRange', start: 'k/', end: 'k0' };
  if (random.chance(0.01)) return { type: 'heapLimit', bytes: random.pick([0, 20_000, 100_000, 400_000]) };
  const quotaBytes = random.pick([0, 20_000, 100_000]);
  if (random.chance(0.01)) return { type: 'settings', keepRevisions: null, keepMs: null, quotaBytes };
  return random.pick(kinds)();
}

test('0.9.0 and this code refuse the same writes at feature level 9', { ...needs(history(RELEASE)) }, async () => {
  const released = releasedVersion(RELEASE);
  onTestFinished(() => released.remove());
  const old = (await import(path.join(released.root, 'src/machine/machine.ts'))) as { Machine: typeof Machine };
  const codes = new Set<string>();
  const start = (): ((operation: Operation) => ReturnType<Machine['apply']>) => {
    const machines = [new old.Machine(new MemoryView()), new Machine(new MemoryView())];
    for (const machine of machines) machine.restored();
    return (operation) => {
      const applied = entry(machines[0]!.appliedIndex + 1, 'command', command(operation));
      const results = machines.map((machine) => machine.apply(applied));
      const [before, now] = machines.map(({ kv }, at) => [plain(results[at]), kv.bytes, kv.heap.liveBytes]);
      expect(now).toEqual(before);
      return results[1]!;
    };
  };
  for (let seed = TEST_SEED; seed < TEST_SEED + 10; seed++) {
    const [random, apply, leases] = [new Random(seed), start(), [] as string[]];
    apply({ type: 'upgrade', level: 9 });
    for (let count = 0; count < 1500; count++) {
      const result = apply(generate(random, leases));
      if (result !== null && 'code' in result) codes.add(result.code);
      if (result !== null && 'type' in result && result.type === 'lease') leases.push(result.id);
    }
  }
  expect([...codes]).toEqual(expect.arrayContaining(['ERR_QUOTA', 'ERR_OVERLOADED']));

  const apply = start();
  apply({ type: 'upgrade', level: 9 });
  apply({ type: 'heapLimit', bytes: 6 * 2 ** 20 });
  const { id } = apply({ type: 'leaseGrant', ttlMs: 10_000, owner: null }) as { id: string };
  for (let count = 0; count < 30_000; count++) apply(put(`k/${count}`, '', count < 15_000 ? id : null));
  expect(apply({ type: 'deleteRange', start: 'k/', end: 'k0' })).toMatchObject({ code: 'ERR_QUOTA' });
});
