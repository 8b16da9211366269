/**
 * Handshakes with damaged, exchanged and replayed messages. None causes an exception, and no peer
 * without the secret is admitted.
 */
import { encodeControl, type Handshake, type HandshakeOutcome } from '../../../src/transport/handshake/handshake.ts';
import { Random } from '../../../src/testing/random.ts';
import { run, side, SECRET, token } from '../../transport/handshake.ts';
import { mutate } from './mutate.ts';

const ROUNDS = 12;

/** Returns the number of handshakes by outcome. Throws if a stranger was admitted. */
export function playHandshakes(seed: number, outcomes: Map<string, number> = new Map()): Map<string, number> {
  const random = new Random(seed);
  const recorded = record();
  const tally = (what: string, outcome: HandshakeOutcome | null): void => {
    const key = `${what} ${outcome === null ? 'waits' : outcome.type}`;
    outcomes.set(key, (outcomes.get(key) ?? 0) + 1);
  };
  for (let round = 0; round < ROUNDS; round++) {
    for (const role of ['dialer', 'listener'] as const) {
      const other = role === 'dialer' ? 'listener' : 'dialer';
      // A stranger that has recorded other handshakes, and has a secret of its own.
      const victim = side(role);
      const stranger = side(other, { credential: { secret: `${SECRET}?` } });
      const heard = converse(victim, stranger, (bytes) =>
        random.chance(0.3) ? random.pick(recorded) : mutate(bytes, random.pick(recorded), random),
      );
      if (heard?.type === 'admitted') throw new Error(`a stranger was let in by a ${role}`);
      tally('stranger', heard);
      // A peer with the secret, over a connection that sometimes damages a message.
      const friend = side(other, random.chance(0.5) ? {} : { credential: { token: token() } });
      const sometimes = (bytes: Uint8Array): Uint8Array =>
        random.chance(0.15) ? mutate(bytes, random.pick(recorded), random) : bytes;
      tally('friend', converse(side(role), friend, sometimes));
    }
  }
  return outcomes;
}

/** All messages of some successful and some refused handshakes. */
function record(): Uint8Array[] {
  const messages: Uint8Array[] = [];
  const keep = (message: Record<string, unknown>): Record<string, unknown> => {
    messages.push(encodeControl(message));
    return message;
  };
  run(side('dialer'), side('listener'), keep);
  run(side('dialer', { credential: { token: token() } }), side('listener'), keep);
  run(side('dialer', { credential: { secret: 'wrong' } }), side('listener'), keep);
  return messages;
}

/**
 * Returns the victim's result. `damage` changes the messages that it receives; its own messages
 * arrive unchanged.
 */
function converse(
  victim: Handshake,
  other: Handshake,
  damage: (bytes: Uint8Array) => Uint8Array,
): HandshakeOutcome | null {
  let toVictim = [...other.start().send];
  let toOther = [...victim.start().send];
  for (let turn = 0; turn < 8; turn++) {
    for (const bytes of toVictim) {
      const step = victim.receive(damage(bytes));
      if (step.outcome !== null) return step.outcome;
      toOther.push(...step.send);
    }
    toVictim = toOther.flatMap((bytes) => other.receive(bytes).send);
    toOther = [];
  }
  return null;
}
