import { expect, test } from 'vitest';

import { chooseSteps, STEPS } from './steps.ts';

const namesOf = (...chosen: string[]): string[] => chooseSteps(chosen).map(({ name }) => name);

test('a step runs after those that it needs, in the order of the whole run', () => {
  expect(namesOf()).toEqual(STEPS.map(({ name }) => name));
  expect(namesOf('revoke')).toEqual(['observe', 'enforce', 'revoke']);
  expect(namesOf('secret', 'http-token')).toEqual(['http-token', 'secret']);
  expect(() => namesOf('reboot')).toThrow(/"reboot" is none of upgrade, /);
});

test('steps after an upgrade run on nodes of this version, at its feature level', () => {
  expect(namesOf('downgrade')).toEqual(['upgrade', 'downgrade']);
  expect(namesOf('downgrade', 'secret')).toEqual(['upgrade', 'downgrade', 'upgrade-again', 'finish', 'secret']);
});
