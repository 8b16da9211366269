/** A new kind of key needs a rule for moves. */
import { expect, test } from 'vitest';

import { ServiceKeys, TopicKeys } from '../../../src/kit/keys.ts';
import { placementOf } from '../../../src/kit/move/key-layout.ts';

/** Returns the methods and getters of a class and of its base, which has those of the kinds. */
function membersOf(keys: object): [string, PropertyDescriptor][] {
  const own: unknown = Object.getPrototypeOf(keys);
  return [own, Object.getPrototypeOf(own)].flatMap((each) => Object.entries(Object.getOwnPropertyDescriptors(each)));
}

test('the layout knows each key that ServiceKeys and TopicKeys name', () => {
  const unknown = [new ServiceKeys('a'), new ServiceKeys('a', true), new TopicKeys('a')].flatMap((keys) =>
    membersOf(keys).flatMap(([name, { get, value }]) => {
      if (name === 'constructor') return [];
      const key = String(get?.call(keys) ?? Reflect.apply(value as () => string, keys, [1, 1, 1, 1]));
      const isKnown = (rest: string): boolean => {
        try {
          return placementOf(key + rest).kind.length > 0;
        } catch {
          return false;
        }
      };
      return (key.endsWith('/') ? ['1', '1/1', '1/1/1', '1/1/1/1'] : ['']).some(isKnown) ? [] : [name];
    }),
  );
  expect(unknown).toEqual([]);
});
