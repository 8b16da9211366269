import { existsSync, readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { isInMemory } from '../../src/node/platform/machine/machine-metrics.ts';

test('a directory is in memory if it is on tmpfs', (context) => {
  const mounts = existsSync('/proc/mounts') ? readFileSync('/proc/mounts', 'utf8') : '';
  context.skip(!mounts.includes(' /dev/shm tmpfs '), '/dev/shm is no tmpfs');
  expect(['/dev/shm', '/proc', '/dev/shm/no/such/directory'].map(isInMemory)).toEqual([true, false, false]);
});
