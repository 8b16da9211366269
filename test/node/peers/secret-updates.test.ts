/** A new secret is passed on to peers that have proved a secret, never to bearers of tokens. */
import { expect, test } from 'vitest';

import type { Credentials } from '../../../src/node/identity/credentials.ts';
import { SecretUpdates } from '../../../src/node/peers/secret-updates.ts';
import type { Peer, PeerCredential } from '../../../src/transport/types.ts';

test.each([
  ['secret', {}, ['the new secret']],
  ['agentKey', { role: 'agent' }, []],
  ['token', {}, null],
  ['accessToken', { client: true }, null],
  ['accessToken', { role: 'agent', client: true }, null],
] as const)('a peer with the credential %s and the extra fields %o gets %o', (type, extra, expected) => {
  const sent: string[] = [];
  const hello = { clusterId: '1', extra: { receivesSecret: true, ...extra } };
  const peer = { id: 'p', hello, credential: { type } as PeerCredential } as unknown as Peer;
  const updates = new SecretUpdates({
    credentials: { isReceived: false, secrets: ['the new secret'], onRead: () => undefined } as unknown as Credentials,
    transport: () => ({
      peers: () => [peer],
      hangUpFormerSecret: () => 0,
      send: (_, __, parts) => {
        sent.push(Buffer.concat(parts).toString('latin1'));
        return true;
      },
    }),
    staged: () => undefined,
  });
  updates.tick(1e9);
  expect(sent).toHaveLength(expected === null ? 0 : 1);
  for (const frame of sent) expect(frame.includes('the new secret')).toBe(expected?.length === 1);
});

test('after a change of the secret, connections with the former one are closed until no handshake with it can end', () => {
  let read = (): void => undefined;
  let former = 20;
  const updates = new SecretUpdates({
    credentials: {
      onRead: (listener: () => void) => {
        read = listener;
      },
    } as unknown as Credentials,
    transport: () => ({
      peers: () => [],
      send: () => true,
      hangUpFormerSecret: (isKept, limit) => {
        expect([isKept('member'), isKept('client')]).toEqual([true, false]);
        const closed = Math.min(former, limit);
        former -= closed;
        return closed;
      },
    }),
    staged: () => undefined,
  });
  const tick = (nowMs: number): number => {
    updates.hangUpFormer(nowMs, (id) => id === 'member');
    return former;
  };
  expect(tick(1000)).toBe(20);
  read();
  expect([tick(1250), tick(1500)]).toEqual([4, 0]);
  former = 1;
  expect(tick(1250 + 3000)).toBe(0);
  former = 1;
  expect(tick(60_000)).toBe(1);
});
