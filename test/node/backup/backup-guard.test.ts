import { expect, test } from 'vitest';
import { BackupGuard } from '../../../src/node/backup/backup-guard.ts';
import type { Repository } from '../../../src/node/backup/repository/repository.ts';
import { VirtualTime } from '../../../src/testing/virtual-time.ts';

const BACKUP = '000042-20261220T113905Z-8439032774132724849.kvorum';

function guardOf(list: () => Promise<readonly string[]>) {
  const time = new VirtualTime();
  const warnings: string[] = [];
  const repository: Pick<Repository, 'addressOf' | 'list'> = {
    addressOf: () => 's3://backups/kvorum',
    async *list() {
      yield* await list();
    },
  };
  const guard = new BackupGuard({
    env: time.process(() => 0),
    open: () => Promise.resolve(repository as Repository),
    warn: (message) => warnings.push(message),
    changed: () => undefined,
  });
  return { guard, time, warnings };
}

test('a place without backups delays a new cluster only until it has answered', async () => {
  const { guard, time, warnings } = guardOf(() => Promise.resolve(['notes.txt']));
  expect(guard.reason).not.toBeNull();
  await time.pass(1);
  expect(guard.reason).toBeNull();
  await time.pass(60_000);
  expect(warnings).toEqual([]);
});

test('backups hold a new cluster back through an outage of their place, until they are moved', async () => {
  let list = (): Promise<string[]> => Promise.resolve([BACKUP]);
  const { guard, time, warnings } = guardOf(() => list());
  await time.pass(1);
  list = () => Promise.reject(new Error('no route'));
  await time.pass(120_000);
  expect(guard.reason).toMatch(/kvorum snapshot restore s3:\/\/backups\/kvorum.*another folder or prefix/);
  expect(warnings).toEqual([guard.reason]);
  list = () => Promise.resolve([]);
  await time.pass(5000);
  expect(guard.reason).toBeNull();
});

test.each([
  ['no route', () => Promise.reject(new Error('no route'))],
  ['no answer', () => new Promise<never>(() => undefined)],
])('after 30 s of %s, a cluster may form with a warning', async (cause, list) => {
  const { guard, time, warnings } = guardOf(list);
  await time.pass(29_000);
  expect(guard.reason).not.toBeNull();
  await time.pass(2000);
  expect(guard.reason).toBeNull();
  expect(warnings).toEqual([expect.stringContaining(cause)]);
});
