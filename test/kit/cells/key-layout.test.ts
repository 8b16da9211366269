/** A new kind of key needs a rule for moves. */
import { expect, test } from 'vitest';

import { ServiceKeys, TopicKeys } from '../../../src/kit/keys.ts';
import { placementOf } from '../../../src/kit/move/key-layout.ts';

test('the layout knows each key that ServiceKeys and TopicKeys name', () => {
  const unknown = [new ServiceKeys('a'), new ServiceKeys('a', true), new TopicKeys('a')].flatMap((keys) =>
    Object.entries(Object.getOwnPropertyDescriptors(Object.getPrototypeOf(keys))).flatMap(([name, { get, value }]) => {
      if (name === 'constructor') return [];
      const key = String(get?.call(keys) ?? Reflect.apply(value as () => string, keys, [1, 1, 1, 1]));
      const isKnown = (rest: string): boolean => {
        try {
          return placementOf(key + rest).kind.length > 0;
        } catch {
          return false;
        }
      };
      return (key.endsWith('/') ? ['1', '1/1', '1/1/1'] : ['']).some(isKnown) ? [] : [name];
    }),
  );
  expect(unknown).toEqual([]);
});
