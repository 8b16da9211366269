/** Two sides of a handshake, without a network. */
import { Handshake, decodeControl, encodeControl } from '../../src/transport/handshake/handshake.ts';
import type { HandshakeOptions, HandshakeOutcome, HandshakeStep } from '../../src/transport/handshake/handshake.ts';
import { createJoinToken, parseJoinToken } from '../../src/transport/handshake/join-token.ts';
import type { NewJoinToken } from '../../src/transport/handshake/join-token.ts';
import { PROTOCOL_RANGE } from '../../src/transport/handshake/protocol-range.ts';
import type { Hello, JoinToken } from '../../src/transport/types.ts';

export const SECRET = 'correct horse battery';
/** Wall clock of both sides. */
export const NOW = 1_700_000_000_000;

export function hello(name: string, id: string): Hello {
  return {
    clusterId: null,
    id,
    name,
    peerId: `peer-${name}`,
    bootEpoch: 1,
    address: `${name}:1`,
    http: '',
    pid: 1,
    protocol: 5,
    extra: {},
  };
}

export function side(role: 'dialer' | 'listener', given: Partial<HandshakeOptions> = {}): Handshake {
  const [own, remote] = role === 'dialer' ? ['d', 'l'] : ['l', 'd'];
  return new Handshake({
    role,
    credential: { secret: SECRET },
    number: own === 'd' ? 7 : 8,
    wallTime: () => NOW,
    ownPeerId: `peer-${own}`,
    remotePeerId: `peer-${remote}`,
    remoteId: remote === 'd' ? '1' : '2',
    hello: () => hello(own, own === 'd' ? '1' : '2'),
    admit: () => ({ ok: true }),
    ...given,
  });
}

/** Carries messages between the two sides until none is left; `tamper` may change them. */
export function run(
  dialer: Handshake,
  listener: Handshake,
  tamper: (message: Record<string, unknown>, from: 'dialer' | 'listener') => Record<string, unknown> = (same) => same,
): { dialer: HandshakeOutcome | null; listener: HandshakeOutcome | null; wire: string } {
  const outcomes: { dialer: HandshakeOutcome | null; listener: HandshakeOutcome | null } = {
    dialer: null,
    listener: null,
  };
  let wire = '';
  const queue: ['dialer' | 'listener', Uint8Array][] = [];
  const take = (from: 'dialer' | 'listener', step: HandshakeStep): void => {
    for (const message of step.send) queue.push([from, message]);
    outcomes[from] ??= step.outcome;
  };
  take('dialer', dialer.start());
  for (let next = queue.shift(); next !== undefined; next = queue.shift()) {
    const [from, message] = next;
    wire += new TextDecoder().decode(message);
    const to = from === 'dialer' ? 'listener' : 'dialer';
    if (outcomes[to] !== null) continue;
    take(to, (to === 'dialer' ? dialer : listener).receive(encodeControl(tamper(decodeControl(message)!, from))));
  }
  return { ...outcomes, wire };
}

export const CLUSTER = '1234';

/** Valid token with the given fields. */
export function token(given: Partial<NewJoinToken> = {}): JoinToken {
  const nonce = Uint8Array.from({ length: 16 }, (_, i) => i);
  return parseJoinToken(
    createJoinToken({ secret: SECRET, clusterId: CLUSTER, expiresMs: NOW + 1000, role: null, nonce, ...given }),
  );
}

/** Hello of a member of the cluster. */
export function memberHello(name: 'd' | 'l'): Hello {
  return { ...hello(name, name === 'd' ? '1' : '2'), clusterId: CLUSTER };
}

/** Hello of a peer of this release that no cluster knows. */
export function strangerHello(address: string, extra: Hello['extra'] = {}): Hello {
  return { ...hello('x', '77'), peerId: 'zz77', address, protocol: PROTOCOL_RANGE[0], extra };
}
