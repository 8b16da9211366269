/** The protocol version between two peers, and the refusal of a peer without a common one. */
import { expect, test } from 'vitest';

import { PROTOCOL_RANGE, protocolRangeOf, protocolWith } from '../../src/transport/handshake/protocol-range.ts';
import type { Hello } from '../../src/transport/types.ts';
import { hello, run, side } from './handshake.ts';

const of = (extra: Record<string, unknown>, protocol = 1) => ({ protocol, extra });

test('two peers use the newest version that both support', () => {
  expect(protocolWith(of({ protocols: [1, 99] }))).toBe(PROTOCOL_RANGE[1]);
  expect(protocolWith(of({ protocols: [1, 3] }), [2, 4])).toBe(3);
  expect(protocolWith(of({ protocols: [2, 9] }), [1, 4])).toBe(4);
  expect(protocolWith(of({}, 4), [2, 4])).toBe(4);
  expect(protocolWith(of({ protocols: [3, 4] }), [1, 2])).toBeNull();
  for (const nonsense of [[2], [2, 1], ['1', '2'], 'x', [1.5, 2], [-1, 2]]) {
    expect(protocolRangeOf(of({ protocols: nonsense }))).toEqual([1, 1]);
  }
});

/** Returns the outcome at this node of a handshake with a peer that refuses it, unless `admits`. */
function meet(role: 'dialer' | 'listener', changes: Partial<Hello>, admits = false): unknown {
  const peer = side(role === 'dialer' ? 'listener' : 'dialer', {
    hello: () => ({ ...(role === 'dialer' ? hello('l', '2') : hello('d', '1')), ...changes }),
    admit: () => (admits ? { ok: true } : { ok: false, code: 'ERR_WRONG_PROTOCOL', message: 'advice of the peer' }),
  });
  return role === 'dialer' ? run(side(role), peer).dialer : run(peer, side(role)).listener;
}

test.for(['dialer', 'listener'] as const)('a %s shows the advice of the newer side', (role) => {
  const refusal = (message: RegExp) => ({
    code: 'ERR_WRONG_PROTOCOL',
    message: expect.stringMatching(message) as string,
  });
  expect(meet(role, of({ version: '0.9.0', protocols: [1, 4] }))).toMatchObject(
    refusal(/runs Kvorum 0\.9\.0, .* to 0\.10\.0 first, or stop them all/u),
  );
  expect(meet(role, of({}), true)).toMatchObject(refusal(/of an unknown version, .* to 0\.10\.0 first/u));
  expect(meet(role, of({ protocols: [98, 99] }))).toMatchObject(refusal(/^advice of the peer$/u));
  expect(meet(role, of({ protocols: [98, 99] }), true)).toMatchObject(refusal(/no longer speaks .*: upgrade [dl]$/u));
  expect(meet(role, of({ protocols: [1, 99] }), true)).toMatchObject({ type: 'admitted' });
});
