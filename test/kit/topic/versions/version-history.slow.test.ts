import { expect, test } from 'vitest';

import {
  EMPTY_HISTORY,
  versionId,
  wantedVersions,
  withClose,
  withRunning,
  withStart,
} from '../../../../src/kit/topic/versions/version-history.ts';
import type { VersionHistory, VersionInstance } from '../../../../src/kit/topic/versions/version-history.ts';

/**
 * `+ab` starts an instance with the handlers a and b, `-ab` closes it, and `!ab` kills it. A digit
 * is the option `version`.
 */
function play(steps: string): VersionHistory {
  let history = EMPTY_HISTORY;
  const live: VersionInstance[] = [];
  for (const [i, step] of steps.split(' ').entries()) {
    const topics = [['orders', step.match(/[a-z]/gu)!]] as const;
    const label = /\d+/u.exec(step)?.[0];
    const version = versionId(label, topics);
    if (step.startsWith('+')) {
      const own = { name: `i${i}`, version, topics };
      history = withRunning(withStart(history, own, live, label), own);
      live.push(own);
      continue;
    }
    const [own] = live.splice(
      live.findIndex((instance) => instance.version === version),
      1,
    );
    if (step.startsWith('-')) history = withClose(history, own!, live);
  }
  return history;
}

function wanted(history: VersionHistory): string {
  const events = wantedVersions(history).flatMap(({ topics }) => topics.flatMap(([, names]) => names));
  return [...new Set(events)].toSorted().join('');
}

test.each([
  ['a new version crashes', '+a +ab !ab', 'ab'],
  ['a new version is closed', '+a +ab -ab', 'ab'],
  ['the old version starts while the new one has crashed', '+a +ab !ab -a +a', 'ab'],
  ['one instance of the new version closes, and the last one crashes', '+a +ab +ab -ab !ab +a', 'ab'],
  ['the old version restarts after a crash, and the new one is closed', '+a +ab !a +a -ab', 'ab'],
  ['one of two old instances restarts, and the new one is closed', '+a +a +ab -a +a -ab', 'ab'],
  ['a handler is removed', '+ab +a -ab', 'a'],
  ['a handler is removed, and the old instance is killed', '+ab +a !ab', 'a'],
  ['an old instance restarts while its handler is removed', '+ab +ab +a -ab +ab -ab -ab', 'a'],
  ['a new handler is rolled back', '+a +ab -a +a -ab', 'a'],
  ['the new version is closed, and one old instance restarts', '+a +a +ab -ab -a +a', 'ab'],
  ['the new version is closed, and the old one crashes', '+a +ab -ab !a +a', 'ab'],
  ['both versions are closed in a deploy, and the old one starts first', '+a +ab -ab -a +a', 'ab'],
  ['a version with an earlier label returns', '+a1 +ab2 -a1 +a1 -ab2', 'ab'],
  ['a handler is added and removed under one label', '+a1 +ab1 -a1 +a1 -ab1', 'a'],
  ['a handler is added and removed, each time after a stop', '+a -a +ab -ab +a', 'a'],
  ['a handler is exchanged', '+ab +ac -ab', 'ac'],
  ['a crashed version is followed by one with another label', '+a1 +ab2 !ab2 +a3', 'a'],
  ['a removal is rolled back, and that instance is closed', '+ab +a -ab +ab -ab', 'ab'],
  ['the same, with killed instances before', '+ab +a !ab +ab -ab', 'ab'],
  ['the only handler is replaced after a stop', '+a -a +b', 'b'],
  ['one of two programs is down', '+a +b -a', 'ab'],
  ['one of two programs is deployed while the other is down', '+a1 +b1 !a1 +b2 -b1', 'ab'],
  ['two programs are deployed, each while the other is down', '+a1 +b1 -a1 -b1 +a2 -a2 +b2', 'ab'],
  ['one of two programs loses a handler', '+ac +b +a -ac', 'ab'],
])('%s: %s wants %s', (_, steps, events) => {
  expect(wanted(play(steps))).toBe(events);
});

test('the history forgets replaced versions, and keeps a program that is down', () => {
  const deploys = Array.from({ length: 100 }, (_, i) => `+a${i + 1} -a${i}`);
  const history = play(`+b +a0 !b ${deploys.join(' ')}`);
  expect([history.versions.length, wanted(history)]).toEqual([32, 'ab']);
});
