/** Enumerates all facts of a start, and checks the properties of the decision. */
import { describe, expect, test } from 'vitest';
import {
  decideStart,
  type EmptyFacts,
  type MemberFacts,
  type RestoredFacts,
  type StartFacts,
} from '../../../src/node/startup/start-decision.ts';
import { BOTH, enumerate } from '../../support/enumerate.ts';

const action = (facts: StartFacts): string => decideStart(facts).action;

/** Returns the actions for the facts that meet a condition. None if no facts do. */
function actionsOf<T extends StartFacts>(all: readonly T[]): (condition: (facts: T) => boolean) => string[] {
  return (condition) => [...new Set(all.filter(condition).map(action))].toSorted();
}

describe('a node without data', () => {
  const when = actionsOf(
    enumerate<EmptyFacts>({
      data: ['empty'],
      may: ['form', 'join', 'either'],
      hasMetCluster: BOTH,
      isListening: BOTH,
      mayHaveBackups: BOTH,
      isSearching: BOTH,
    }),
  );
  const isFree = (facts: EmptyFacts): boolean => facts.may !== 'join' && !facts.hasMetCluster;
  const isInDoubt = (facts: EmptyFacts): boolean => facts.isListening || facts.mayHaveBackups || facts.isSearching;

  test('forms a cluster exactly when nothing hints at another', () => {
    expect(when((facts) => isFree(facts) && !isInDoubt(facts))).toEqual(['form']);
    expect(when((facts) => isFree(facts) && isInDoubt(facts))).toEqual(['wait']);
  });

  test('joins a cluster without delay, and stops only if it may not join', () => {
    expect(when((facts) => !isFree(facts) && facts.may !== 'form')).toEqual(['join']);
    expect(when((facts) => !isFree(facts) && facts.may === 'form')).toEqual(['stop']);
  });
});

describe('a restored member', () => {
  const when = actionsOf(
    enumerate<RestoredFacts>({
      data: ['restored'],
      rival: ['none', 'yielding', 'prevailing'],
      hasTriedAll: BOTH,
      awaitsEmptyNode: BOTH,
    }),
  );

  test('never serves beside a rival, and of two rivals only one stops', () => {
    expect(when(({ rival }) => rival === 'prevailing')).toEqual(['stop']);
    expect(when(({ rival }) => rival === 'yielding')).toEqual(['wait']);
  });

  test('serves exactly when it has looked everywhere, and is the chosen one', () => {
    const isDone = (facts: RestoredFacts): boolean => facts.hasTriedAll && !facts.awaitsEmptyNode;
    expect(when((facts) => facts.rival === 'none' && isDone(facts))).toEqual(['serve']);
    expect(when((facts) => facts.rival === 'none' && !isDone(facts))).toEqual(['wait']);
  });
});

describe('a member', () => {
  const all = enumerate<MemberFacts>({
    data: ['member'],
    stage: ['looking', 'electing', 'led'],
    isAlone: BOTH,
    isSoleVoter: BOTH,
    links: ['none', 'leaderless', 'untold', 'led'],
    dials: ['open', 'late', 'over'],
    isDoubted: BOTH,
    hasSuccessor: BOTH,
    hasRivalAtJoin: BOTH,
    isDisowned: BOTH,
  });
  const isOutcast = (facts: MemberFacts): boolean => facts.isAlone && facts.isDisowned;
  const when = actionsOf(all.filter((facts) => !isOutcast(facts)));
  const isByItself = (facts: MemberFacts): boolean => facts.isAlone || (facts.isSoleVoter && facts.links === 'none');
  const looks = (facts: MemberFacts): boolean => facts.stage === 'looking' && facts.links !== 'led';

  test('stops at any stage if it is alone and disowned', () => {
    expect(actionsOf(all)(isOutcast)).toEqual(['stop']);
  });

  test('serves at once, whatever else it meets, if its cluster has a leader', () => {
    expect(when(({ stage, links }) => stage === 'led' || links === 'led')).toEqual(['serve']);
  });

  test('with peers stops only for a successor, and never while a peer may have a leader', () => {
    expect(when((facts) => !isByItself(facts) && (!facts.hasSuccessor || facts.links === 'untold'))).toEqual([
      'serve',
      'wait',
    ]);
  });

  test('that is alone stops only at its start, for a rival at join', () => {
    const hasRival = (facts: MemberFacts): boolean => looks(facts) && facts.hasRivalAtJoin;
    expect(when((facts) => isByItself(facts) && hasRival(facts))).toEqual(['stop', 'wait']);
    expect(when((facts) => facts.isAlone && !hasRival(facts))).toEqual(['serve', 'wait']);
    expect(when((facts) => isByItself(facts) && !hasRival(facts) && !facts.hasSuccessor)).toEqual(['serve', 'wait']);
  });

  test('never helps to elect a first leader beside a successor', () => {
    const succeeded = actionsOf(all.filter((facts) => !facts.isAlone && facts.hasSuccessor));
    expect(succeeded((facts) => looks(facts) && facts.links !== 'untold')).toEqual(['stop', 'wait']);
    expect(succeeded(({ stage, links }) => stage === 'electing' && links === 'leaderless')).toEqual(['stop']);
    expect(succeeded(({ stage, links }) => stage === 'electing' && links === 'none')).toEqual(['serve']);
  });

  test('decides nothing before it has looked, or while it may be a copy', () => {
    expect(when((facts) => looks(facts) && (facts.dials === 'open' || facts.isDoubted))).toEqual(['wait']);
    expect(when((facts) => looks(facts) && facts.dials === 'late' && facts.hasSuccessor)).toEqual(['wait']);
  });

  test('waits only at its start, and for silence only for a limited time', () => {
    expect(when((facts) => !looks(facts) || (facts.dials === 'over' && !facts.isDoubted))).toEqual(['serve', 'stop']);
    expect(when((facts) => facts.dials === 'late' && !facts.isDoubted && !facts.hasSuccessor)).toEqual([
      'serve',
      'stop',
    ]);
  });

  test.each(['isDoubted', 'hasSuccessor', 'hasRivalAtJoin', 'isDisowned'])('never serves because of %s', (fact) => {
    expect(when((facts) => action({ ...facts, [fact]: true }) === 'serve')).toEqual(['serve']);
  });
});
