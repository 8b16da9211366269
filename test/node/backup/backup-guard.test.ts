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

test('no cluster forms while the backups cannot be listed, and the node says why once', async () => {
  let list = (): Promise<string[]> => Promise.reject(new Error('no route'));
  const { guard, time, warnings } = guardOf(() => list());
  await time.pass(3_600_000);
  expect(guard.reason).toMatch(/cannot be listed.*no route.*--backup-to off/u);
  expect(warnings).toEqual([guard.reason]);
  list = () => Promise.resolve([]);
  await time.pass(5000);
  expect(guard.reason).toBeNull();
});

test('no cluster forms while the backup location does not respond', async () => {
  const { guard, time } = guardOf(() => new Promise<never>(() => undefined));
  await time.pass(3_600_000);
  expect(guard.reason).toContain('waiting for the list of backups');
});
