import { expect, test } from 'vitest';
import type { EventName } from './life-events.ts';
import { playLife } from './life-history.ts';

test.each<[string, number, EventName[]]>([
  ['members that join after the first ones are gone take part in gossip', 1, ['replaceAll', 'grow', 'move']],
  ['a wiped sole first member joins its cluster again', 2, ['grow', 'wipe', 'shrink', 'drill']],
  ['copies of several members displace none of them', 1, ['grow', 'bootCopies']],
  ['an idle agent follows a rotation of the secret', 2, ['changeSecret']],
  ['old disks stop after a recovery and a restore', 3, ['recover', 'bootOldDisks', 'restore', 'bootOldDisks']],
  ['a power failure revives no restore behind a DNS name', 3, ['refusedRestore', 'discardRestore']],
  ['staging on a retired machine stops no member', 1, ['crashLoop', 'staging']],
])('%s', async (_, seed, events) => {
  expect(await playLife(seed, undefined, events)).toEqual([]);
});
