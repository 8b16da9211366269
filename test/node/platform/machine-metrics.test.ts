import { existsSync, readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { isInMemory } from '../../../src/node/platform/machine/machine-metrics.ts';
import { needs } from '../../support/needs.ts';

const mounts = existsSync('/proc/mounts') ? readFileSync('/proc/mounts', 'utf8') : '';
const obstacle = mounts.includes(' /dev/shm tmpfs ') ? null : '/dev/shm is no tmpfs';

test('a directory is in memory if it is on tmpfs', needs('linux', { name: 'kernel', obstacle }), () => {
  expect(['/dev/shm', '/proc', '/dev/shm/no/such/directory'].map(isInMemory)).toEqual([true, false, false]);
});
