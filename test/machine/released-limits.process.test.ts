/** At the feature level of a release, the limits give its results, so mixed members agree. */
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { OF_RECORDS } from '../../src/kv/leases.ts';
import type { TxnStep } from '../../src/kv/types.ts';
import { Machine } from '../../src/machine/machine.ts';
import type { Operation } from '../../src/machine/types.ts';
import { Random } from '../../src/testing/random.ts';
import { MemoryView } from '../support/kv/memory-view.ts';
import { needs } from '../support/needs.ts';
import { history, releasedVersion } from '../support/processes/released-version.ts';
import { TEST_SEED } from '../support/seed.ts';
import { ACQUIRE, command, entry, plain, put } from './harness.ts';

const RELEASES = [
  { version: '0.9.0', commit: '5805204', level: 9 },
  { version: '0.10.0', commit: 'cbb9dec', level: 10 },
];
const RUN = 'kit/s/shop/f/7/pay/';

function generate(random: Random, leases: readonly string[]): Operation {
  const run = (): string => `${RUN}${random.between(0, 3)}/`;
  const key = (): string =>
    random.pick([`k/`, '_', '_kvorum/services/a/', 'kit/s/shop/once/', `${run()}m/`, `${run()}s/`]) +
    random.between(0, 40);
  const lease = (): string | null => (leases.length > 0 && random.chance(0.1) ? random.pick(leases) : null);
  const write = () => put(random.chance(0.1) ? run() : key(), 'x'.repeat(random.pick([0, 30, 500, 4500])), lease());
  const step = (): TxnStep => (random.chance(0.8) ? { ...write() } : { type: 'delete', key: key(), prev: false });
  const steps = (): TxnStep[] => {
    const all = Array.from({ length: random.between(1, 3) }, step);
    return [...new Map(all.map((each) => ['key' in each ? each.key : '', each])).values()];
  };
  const nested = () => ({ ...write(), keepValue: false, keepLease: false });
  const owner = random.pick(['"app"', null, OF_RECORDS]);
  const kinds: (() => Operation)[] = [
    write,
    write,
    () => ({ type: 'txn', compare: [], then: steps(), otherwise: [] }),
    () => ({
      type: 'txn',
      compare: [
        random.pick([
          { target: 'version', key: run(), operator: '>', value: 0 },
          { target: 'version', key: run(), operator: '<', value: Number.MAX_SAFE_INTEGER },
        ]),
      ],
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

for (const { version, commit, level } of RELEASES)
  test(`${version} and this code refuse the same writes at feature level ${level}`, { ...needs(history(commit)) }, () =>
    compareWith(commit, level),
  );

async function compareWith(commit: string, level: number): Promise<void> {
  const released = releasedVersion(commit);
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
    apply({ type: 'upgrade', level });
    for (let count = 0; count < 1500; count++) {
      const result = apply(generate(random, leases));
      if (result !== null && 'code' in result) codes.add(result.code);
      if (result !== null && 'type' in result && result.type === 'lease') leases.push(result.id);
    }
  }
  expect([...codes]).toEqual(expect.arrayContaining(['ERR_QUOTA', 'ERR_OVERLOADED']));

  const apply = start();
  apply({ type: 'upgrade', level });
  apply({ type: 'heapLimit', bytes: 6 * 2 ** 20 });
  const { id } = apply({ type: 'leaseGrant', ttlMs: 10_000, owner: null }) as { id: string };
  for (let count = 0; count < 30_000; count++) apply(put(`k/${count}`, '', count < 15_000 ? id : null));
  const deletion = apply({ type: 'deleteRange', start: 'k/', end: 'k0' });
  if (level === 9) expect(deletion).toMatchObject({ code: 'ERR_QUOTA' });

  const register = start();
  register({ type: 'upgrade', level });
  for (let count = 0; count <= 10_000; count++) expect(register(put(`_kvorum/services/a/${count}`))?.ok).toBe(true);
}
