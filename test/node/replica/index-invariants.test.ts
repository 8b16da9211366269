import { expect, test } from 'vitest';
import { IndexInvariants } from '../../../src/node/replica/index-invariants.ts';
import { EMPTY_CONFIGURATION } from '../../../src/raft/configuration.ts';
import type { Entry, Message, Ready } from '../../../src/raft/types.ts';
import type { ReplicaStore } from '../../../src/storage/types.ts';

/** A restarted member with the entries 4 to 9. It has applied 6, and stored the commit index 5. */
function restarted(flushedIndex = 6): IndexInvariants {
  const log = { firstIndex: () => 4, lastIndex: () => 9, hardState: { term: 2, vote: null, commit: 5 } };
  return new IndexInvariants({ log, state: { flushed: { index: flushedIndex } } } as ReplicaStore, 6);
}

const entry = (index: number): Entry => ({ index, term: 2, kind: 'command', data: new Uint8Array(0) });
const snapshot = (index: number) => ({ index, term: 2, configuration: EMPTY_CONFIGURATION });
const hardState = (commit: number, term = 2) => ({ term, vote: null, commit });
const ack = (index: number) => ({ type: 'AppendResponse', rejected: false, index }) as Message;
const ready = (parts: Partial<Ready>) =>
  ({ hardState: null, snapshot: null, restored: null, entries: [], committed: [], messages: [], ...parts }) as Ready;

test.each<[rule: string, allowed: number, refused: number, parts: (n: number) => Partial<Ready>]>([
  ['stored term <= new term', 2, 1, (n) => ({ hardState: hardState(6, n) })],
  ['committed <= new commit index', 6, 5, (n) => ({ hardState: hardState(n) })],
  ['applied <= snapshot', 6, 5, (n) => ({ restored: snapshot(n) })],
  ['snapshot <= committed', 20, 21, (n) => ({ snapshot: snapshot(n), hardState: hardState(20) })],
  ['committed <= last kept entry', 7, 6, (n) => ({ entries: [entry(n)] })],
  ['entry to apply <= committed', 7, 8, (n) => ({ committed: [entry(n)], hardState: hardState(7) })],
  ['entry to apply <= synced', 9, 10, (n) => ({ committed: [entry(n)], hardState: hardState(10) })],
  ['acknowledged <= synced', 9, 10, (n) => ({ messages: [ack(n)] })],
])('a Ready keeps to %s: %i passes, and %i stops the member', (rule, allowed, refused, parts) => {
  restarted().checkReady(ready(parts(allowed)), 6);
  expect(() => restarted().checkReady(ready(parts(refused)), 6)).toThrow(rule);
});

test('an entry may be acknowledged after its write, even if the log was truncated since', () => {
  const invariants = restarted();
  invariants.recordSynced(12);
  invariants.recordSynced(8);
  expect(() => invariants.checkReady(ready({ messages: [ack(12)] }), 6)).not.toThrow();
});

test('the log must lead from the stored state to the applied state', () => {
  restarted(3).checkApplied(9);
  expect(() => restarted(2).checkApplied(7)).toThrow('compacted <= flushed, but 3 > 2');
  expect(() => restarted(8).checkApplied(7)).toThrow('flushed <= applied');
  expect(() => restarted().checkApplied(10)).toThrow(expect.objectContaining({ code: 'ERR_INVARIANT' }));
});
