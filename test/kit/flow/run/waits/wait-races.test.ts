/**
 * The wait that gets a message. New runs are held before most of these cases, but the journals of
 * earlier releases still have them.
 */
import { expect, test } from 'vitest';

import { WaitRaces, type WaitPromise } from '../../../../../src/kit/flow/run/waits/wait-races.ts';

/** A promise of `run` on which the flow has called `then`. */
const WRAPPED = { lastUse: 'then', isAbandoned: false, isInAll: false, isGathered: false } as WaitPromise;

function open(races: WaitRaces, name: string, message: string | null): void {
  races.begin(name, message);
  races.used(name, WRAPPED);
}

test('of two waits for a message, the wait that the flow has used last gets it', () => {
  const races = new WaitRaces();
  open(races, 'first', 'paid');
  races.ended('a step');
  open(races, 'second', 'paid');
  expect(races.receiver('paid', false)).toBe('second');
  races.ended('another step');
  races.used('first', WRAPPED);
  expect(races.receiver('paid', false)).toBe('first');
});

test('a wait that a sleep in the same wrapping has outrun takes its message only between steps', () => {
  const races = new WaitRaces();
  open(races, 'wait', 'paid');
  open(races, 'sleep', null);
  races.ended('sleep');
  expect([races.receiver('paid', true), races.receiver('paid', false)]).toEqual([null, 'wait']);
});
