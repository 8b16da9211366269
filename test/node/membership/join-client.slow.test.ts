/**
 * Tests which members a joining node asks, and which refusals are final. The transport is a plain
 * list here.
 */
import { describe, expect, test } from 'vitest';
import { KvorumError } from '../../../src/errors.ts';
import type { Environment } from '../../../src/node/platform/env.ts';
import { encodeJoined } from '../../../src/node/membership/join-frames.ts';
import { JoinClient } from '../../../src/node/membership/join-client.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import type { DialFailure } from '../../../src/transport/dial-failure.ts';
import { PROTOCOL_RANGE } from '../../../src/transport/handshake/protocol-range.ts';
import type { Hello, Peer, PeerEvent, Transport } from '../../../src/transport/types.ts';

type Refused = Extract<PeerEvent, { type: 'refused' }>;

function helloOf(name: string, clusterId: string | null): Hello {
  const identity = { id: name.slice(1), name, peerId: `p${name}`, address: `${name}:1` };
  return { ...identity, clusterId, bootEpoch: 1, http: '', pid: 1, protocol: PROTOCOL_RANGE[0], extra: {} };
}

function refusal(name: string, code: string, rest: Partial<Refused> = {}): Refused {
  return { type: 'refused', address: `${name}:1`, code, message: `${name} says no`, by: 'them', hello: null, ...rest };
}

class Waiting {
  readonly #joining: JoinClient;
  readonly #looks: (() => void)[] = [];
  readonly #peers: Peer[] = [];
  #nowMs = 0;
  readonly dialled = new Set<string>();
  readonly asked: string[] = [];
  readonly hungUp: string[] = [];
  readonly logs: string[] = [];
  outcome = 'it waits';

  private constructor(joining: (env: Environment, log: (message: string) => void) => JoinClient) {
    const env: Partial<Environment> = {
      now: () => this.#nowMs,
      every: (_everyMs, task) => {
        this.#looks.push(task);
        return () => undefined;
      },
    };
    this.#joining = joining(env as Environment, (message) => void this.logs.push(message));
    const transport: Partial<Transport> = {
      connect: (address) => void this.dialled.add(address),
      disconnect: (address) => void this.dialled.delete(address),
      peers: () => this.#peers,
      peer: (id) => this.#peers.find((each) => each.id === id),
      hangUp: (id) => void this.hungUp.push(id),
      send: (to) => {
        this.asked.push(to);
        return true;
      },
    };
    this.#joining.run(transport as Transport).then(
      () => (this.outcome = 'it has joined'),
      (error: Error) => (this.outcome = error.message),
    );
  }

  static create(...names: string[]): Promise<Waiting> {
    return Waiting.#make(names, false);
  }

  /** Creates a first member that has lost its data. */
  static createWiped(...names: string[]): Promise<Waiting> {
    return Waiting.#make(names, true);
  }

  static async #make(names: readonly string[], isWiped: boolean): Promise<Waiting> {
    const store = await openMemoryStore();
    const addresses = names.map((name) => `${name}:1`);
    const rest = { store, name: 'n9', bootEpoch: 1, role: 'voter', replaces: null, isWiped } as const;
    return new Waiting((env, log) => new JoinClient({ ...rest, env, log, addresses }));
  }

  /** Adds a link to a peer; `address` is set if this node dialled it. */
  async up(name: string, address: string | null, clusterId = '77'): Promise<void> {
    const hello = helloOf(name, clusterId);
    const { id } = hello;
    const credential = { type: 'secret' } as const;
    const peer = { id, name, address: hello.address, hello, credential, dialled: address !== null, host: '127.0.0.1' };
    this.#peers.push(peer);
    if (address !== null) this.#joining.dialled(address, id, null);
    await this.tell({ type: 'up', peer });
  }

  /** An attempt to reach the address has failed, or has ended with a refusal. */
  async unreached(address: string, failure: DialFailure | null): Promise<void> {
    this.#joining.dialled(address, null, failure);
    await this.pass(200);
  }

  async down(name: string): Promise<void> {
    const [peer] = this.#peers.splice(
      this.#peers.findIndex((one) => one.name === name),
      1,
    );
    if (peer !== undefined) await this.tell({ type: 'down', peer });
  }

  async tell(event: PeerEvent): Promise<void> {
    this.#joining.peer(event);
    await new Promise(setImmediate);
  }

  /** Answers the last request. */
  answer(from: string, request: number, contacts: readonly string[], error: KvorumError | null): void {
    const frame = encodeJoined({ bootEpoch: 1, request, contacts, error, invitation: null });
    this.#joining.frame(from, 'client', Buffer.concat(frame));
  }

  async pass(ms: number): Promise<void> {
    for (const endMs = this.#nowMs + ms; this.#nowMs < endMs; this.#nowMs += 200)
      for (const look of this.#looks) look();
    await new Promise(setImmediate);
  }
}

describe('a joining node', () => {
  test('does not ask a peer that has dialled it from an address that it does not look for', async () => {
    const waiting = await Waiting.create('n1');
    await waiting.up('n5', null, '88');
    await waiting.pass(20_000);
    expect(waiting.asked).toEqual([]);
    await waiting.up('n1', 'n1:1');
    expect(waiting.asked).toEqual(['1']);
  });

  test('asks a peer that has dialled it from an address that it looks for', async () => {
    const waiting = await Waiting.create('n1');
    await waiting.up('n1', null);
    expect(waiting.asked).toEqual([]);
    await waiting.up('n1', 'n1:1');
    expect(waiting.asked).toEqual(['1']);
  });

  test('does not stop because of its own refusal of a peer while another one answers: not yet', async () => {
    const waiting = await Waiting.create('n1', 'n2');
    // For example a node of an older release. The refusal would not be final without n2, either.
    await waiting.tell(refusal('n1', 'ERR_WRONG_PROTOCOL', { by: 'us' }));
    await waiting.tell(refusal('n2', 'ERR_UNAVAILABLE', { hello: helloOf('n2', null) }));
    expect(waiting.outcome).toBe('it waits');
    await waiting.tell(refusal('n2', 'ERR_WRONG_PROTOCOL', { hello: helloOf('n2', '77') }));
    expect(waiting.outcome).toBe('n2 says no');
  });

  // The other joining node is dialled, and presents an expired token.
  test('does not end for the token of another, however long it reaches no member', async () => {
    const waiting = await Waiting.create('n1', 'n2', 'n3');
    await waiting.tell(refusal('n1', 'ERR_BAD_TOKEN', { by: 'us' }));
    await waiting.tell(refusal('n2', 'ERR_UNAVAILABLE', { hello: helloOf('n2', null) }));
    await waiting.pass(60_000);
    expect(waiting.outcome).toBe('it waits');
  });

  test.each(['seed', 'n1'])('forgets a refusal after a connection: configured as %s', async (given) => {
    const waiting = await Waiting.create(given, 'n2');
    await waiting.tell(refusal(given, 'ERR_WRONG_SECRET'));
    // The operator has corrected the secret.
    await waiting.up('n1', `${given}:1`);
    await waiting.tell(refusal('n2', 'ERR_WRONG_SECRET'));
    expect(waiting).toMatchObject({ asked: ['1'], outcome: 'it waits' });
  });

  test('connects again if it was admitted before it decided to join', async () => {
    const forbidden = new KvorumError('ERR_FORBIDDEN', 'only a node that was admitted to join can send a join request');
    const wiped = await Waiting.createWiped('n1');
    await wiped.up('n1', 'n1:1');
    wiped.answer('1', 1, [], forbidden);
    await wiped.pass(200);
    expect(wiped).toMatchObject({ hungUp: ['1'], outcome: 'it waits' });
    // Any other node has no such connection.
    const waiting = await Waiting.create('n1');
    await waiting.up('n1', 'n1:1');
    waiting.answer('1', 1, [], forbidden);
    await waiting.pass(200);
    expect(waiting).toMatchObject({ hungUp: [], outcome: forbidden.message });
  });

  test('logs why it waits: what the last attempt has met at each address', async () => {
    const waiting = await Waiting.create('n1', 'n2');
    expect(waiting.logs.at(-1)).toBe('waiting for a member to join by: n1:1, n2:1');
    await waiting.unreached('n1:1', 'port-closed');
    const message = 'waiting for a member to join by: n1:1: connection refused (no process listens there), n2:1';
    expect(waiting.logs.at(-1)).toBe(message);
    await waiting.tell(refusal('n2', 'ERR_UNAVAILABLE', { hello: helloOf('n2', null) }));
    await waiting.unreached('n2:1', null);
    expect(waiting.logs.at(-1)).toBe(`${message}: n2 says no`);
    await waiting.unreached('n2:1', 'unresolved');
    expect(waiting.logs.at(-1)).toBe(`${message}: the host name cannot be resolved`);
  });

  test('does not log a refusal from before it decided to join', async () => {
    const waiting = await Waiting.createWiped('n1');
    await waiting.tell(refusal('n1', 'ERR_BOOTSTRAP_CONFLICT', { hello: helloOf('n1', '77') }));
    await waiting.pass(6000);
    expect(waiting.logs.at(-1)).toBe('waiting for a member to join by: n1:1');
  });

  describe('with addresses of two clusters', () => {
    test('stops, and names them', async () => {
      const waiting = await Waiting.create('n1', 'y2');
      await waiting.up('n1', 'n1:1', '77');
      await waiting.pass(1000);
      expect(waiting.asked).toEqual([]);
      await waiting.up('y2', 'y2:1', '88');
      expect(waiting.asked).toEqual([]);
      expect(waiting.outcome).toMatch(/of different clusters: n1:1 belongs to cluster 77, y2:1 belongs to cluster 88/u);
    });

    test('stops if the member of one refuses it', async () => {
      const waiting = await Waiting.create('n1', 'y2');
      await waiting.tell(refusal('y2', 'ERR_UNAVAILABLE', { hello: helloOf('y2', '88') }));
      await waiting.unreached('y2:1', null);
      await waiting.up('n1', 'n1:1', '77');
      expect(waiting).toMatchObject({ asked: [], outcome: expect.stringContaining('different clusters') });
    });

    test.each(['port-closed', 'self'] as const)('asks at once if the other address has failed: %s', async (failure) => {
      const waiting = await Waiting.create('n1', 'y2');
      await waiting.up('n1', 'n1:1', '77');
      await waiting.unreached('y2:1', failure);
      expect(waiting.asked).toEqual(['1']);
    });

    test('waits for a silent address for 3 s', async () => {
      const waiting = await Waiting.create('n1', 'y2');
      await waiting.up('n1', 'n1:1', '77');
      await waiting.pass(2800);
      expect(waiting.asked).toEqual([]);
      await waiting.pass(400);
      expect(waiting.asked).toEqual(['1']);
    });
  });

  describe('with an answer that lists the members', () => {
    async function told(...given: string[]): Promise<Waiting> {
      const waiting = await Waiting.create(...given);
      await waiting.up('n3', 'n3:1');
      waiting.answer('3', 1, ['n1:1', 'n2:1', 'n3:1'], new KvorumError('ERR_NO_LEADER', 'not now'));
      // Node n3 is gone for good.
      await waiting.down('n3');
      return waiting;
    }

    test('asks them', async () => {
      const waiting = await told('n3');
      expect([...waiting.dialled].toSorted()).toEqual(['n1:1', 'n2:1', 'n3:1']);
      await waiting.up('n2', 'n2:1');
      expect(waiting.asked).toEqual(['3', '2']);
    });

    test('dials only the current members and the configured ones', async () => {
      const waiting = await told('n3');
      await waiting.up('n2', 'n2:1');
      waiting.answer('2', 2, ['n2:1', 'n7:1'], null);
      expect([...waiting.dialled].toSorted()).toEqual(['n2:1', 'n3:1', 'n7:1']);
    });

    test('continues to ask a linked member that is missing in the list of a lagging one', async () => {
      const waiting = await told('n3');
      await waiting.up('n2', 'n2:1');
      waiting.answer('2', 2, ['n2:1', 'n7:1'], new KvorumError('ERR_UNAVAILABLE', 'not now'));
      await waiting.up('n7', 'n7:1');
      waiting.answer('7', 3, ['n2:1', 'n7:1'], new KvorumError('ERR_UNAVAILABLE', 'not now'));
      await waiting.pass(200);
      waiting.answer('2', 4, ['n1:1', 'n2:1'], new KvorumError('ERR_NO_LEADER', 'there is none'));
      await waiting.pass(200);
      expect(waiting.asked).toEqual(['3', '2', '7', '2', '7']);
      expect([...waiting.dialled].toSorted()).toEqual(['n1:1', 'n2:1', 'n3:1', 'n7:1']);
    });

    test.each([[['n3']], [['n1', 'n2', 'n3']]])('ends when they refuse it, configured with %j', async (given) => {
      const waiting = await told(...given);
      await waiting.tell(refusal('n1', 'ERR_MEMBER_REMOVED', { hello: helloOf('n1', '77') }));
      expect(waiting.outcome).toBe('n1 says no');
      expect([...waiting.dialled]).toEqual([]);
    });

    test.each([[['n3']], [['n1', 'n2', 'n3']]])(
      'ends when they refuse its token, configured with %j',
      async (given) => {
        const waiting = await told(...given);
        for (const name of ['n1', 'n2']) await waiting.tell(refusal(name, 'ERR_BAD_TOKEN'));
        await waiting.pass(9000);
        expect(waiting.outcome).toBe('it waits');
        await waiting.pass(2000);
        expect(waiting.outcome).toBe('n1 says no');
      },
    );
  });
});
