/** A priority call passes other load at each port and in the log, so all four tables must agree. */
import { expect, test } from 'vitest';

import { CALLS, nameOfCall } from '../../src/api/call-table.ts';
import { METHODS } from '../../src/etcd/methods.ts';
import { ROUTES } from '../../src/http/routes/routes.ts';
import { COMMAND_KINDS, isPriority } from '../../src/machine/command.ts';

/** Call, route, method of etcd, and command. */
const PRIORITY_CALLS = [
  ['leases.renew', 'renewLease', 'LeaseKeepAlive', 'leaseRenew'],
  ['leases.revoke', 'revokeLease', 'LeaseRevoke', 'leaseRevoke'],
  ['locks.renew', 'renewLock', null, 'leaseRenew'],
  ['locks.release', 'releaseLock', null, 'lockRelease'],
  ['elections.resign', 'resign', null, 'lockRelease'],
  ['shards.sync', 'syncShards', null, 'shardsSync'],
  ['shards.leave', 'leaveShardSpace', null, 'shardsLeave'],
  // Locks and elections of etcd's API are keys. Other deletions have priority only in the log.
  [null, null, 'Unlock', 'delete'],
  [null, null, 'Resign', 'delete'],
] as const;

const column = (at: number): Set<unknown> =>
  new Set(PRIORITY_CALLS.map((row) => row[at]).filter((name) => name !== null));

test('the call table, the routes, the methods of etcd and the commands mark the same calls', () => {
  expect(new Set(CALLS.filter(({ spec }) => spec.isPriority).map(nameOfCall))).toEqual(column(0));
  expect(new Set(ROUTES.filter((route) => route.isPriority).map((route) => route.operationId))).toEqual(column(1));
  const methods = Object.entries(METHODS).filter(([, spec]) => spec.class === 'priority');
  expect(new Set(methods.map(([name]) => name))).toEqual(column(2));
  for (const { kind } of PRIORITY_CALLS.map((row) => COMMAND_KINDS[row[3]])) {
    expect(isPriority(Uint8Array.of(0, kind >> 8, kind & 0xff)), `command ${kind}`).toBe(true);
  }
});
