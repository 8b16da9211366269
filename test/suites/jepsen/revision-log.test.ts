import { describe, expect, test } from 'vitest';

import { ContractError, RevisionLog } from './revision-log.ts';

const never = (): boolean => false;

function stored(entries: Record<string, readonly [value: string, revision: number]>) {
  return new Map(Object.entries(entries).map(([key, [value, revision]]) => [key, { value, revision }]));
}

describe('revisions in the answers of nodes', () => {
  test('may be said again', () => {
    const revisionLog = new RevisionLog();
    revisionLog.addWrite('a', 1, 'x');
    revisionLog.addRead('a', 1, 'x');
    expect(revisionLog.missing(stored({ a: ['x', 1] }), never)).toEqual([]);
  });

  test.each([
    ['another value', 'a', 'y'],
    ['another key', 'b', 'x'],
    ['a delete', 'a', null],
  ] as const)('may not become %s', (_, key, value) => {
    const revisionLog = new RevisionLog();
    revisionLog.addWrite('a', 1, 'x');
    expect(() => revisionLog.addRead(key, 1, value)).toThrow(ContractError);
  });
});

describe('an acknowledged write', () => {
  test('is missed when its key is gone', () => {
    const revisionLog = new RevisionLog();
    revisionLog.addWrite('a', 1, 'x');
    expect(revisionLog.missing(stored({}), never)).toEqual(['a of revision 1 is gone']);
  });

  test('is not missed when a later one is there, or its key may be deleted, or it was a delete', () => {
    const revisionLog = new RevisionLog();
    revisionLog.addWrite('a', 1, 'x');
    revisionLog.addWrite('b', 2, 'x');
    revisionLog.addWrite('c', 3, 'x');
    revisionLog.addWrite('c', 4, null);
    expect(revisionLog.missing(stored({ a: ['y', 9] }), (key) => key === 'b')).toEqual([]);
  });

  test('is missed when an earlier one is there', () => {
    const revisionLog = new RevisionLog();
    revisionLog.addWrite('a', 1, 'x');
    revisionLog.addWrite('a', 2, 'y');
    expect(revisionLog.missing(stored({ a: ['x', 1] }), never)).toEqual([
      'a is of revision 1, though 2 was acknowledged',
    ]);
  });

  test('is missed when its revision is stored with another value', () => {
    const revisionLog = new RevisionLog();
    revisionLog.addWrite('a', 1, 'x');
    expect(revisionLog.missing(stored({ a: ['y', 1] }), never)).toEqual([
      'revision 1 was a = x and is stored as a = y',
    ]);
  });
});
