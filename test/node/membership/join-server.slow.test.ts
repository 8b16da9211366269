/**
 * Join requests to a member: the role and expiry that admission has determined also apply later.
 */
import { expect, test } from 'vitest';
import { KvorumError } from '../../../src/errors.ts';
import { FIRST_FEATURE_LEVEL } from '../../../src/machine/feature-level.ts';
import { makeClusterMap } from '../../../src/node/records/cluster-map.ts';
import { JoinServer } from '../../../src/node/membership/join-server.ts';
import { decodeJoined, encodeJoin, type JoinedFrame, type JoinRole } from '../../../src/node/membership/join-frames.ts';
import type { MemberOperation } from '../../../src/node/membership/member-frames.ts';
import type { MemberChangeHandler } from '../../../src/node/membership/member-change-handler.ts';
import type { AuditEvent } from '../../../src/api/audit.ts';
import { ownVersions } from '../../../src/node/types/versions.ts';
import { TOKEN_CLOCK_TOLERANCE_MS } from '../../../src/transport/handshake/join-token.ts';
import { PROTOCOL_RANGE } from '../../../src/transport/handshake/protocol-range.ts';
import { agentKeyOf } from '../../../src/transport/handshake/proof.ts';
import type { Peer, PeerCredential } from '../../../src/transport/types.ts';

const map = makeClusterMap([{ id: '1', name: 'n1', peerId: 'p1', address: 'n1:1' }]);

function peer(role: JoinRole, credential: PeerCredential, versions: object = {}): Peer {
  const identity = { id: '4', name: 'n4', address: 'n4:1' };
  const rest = { clusterId: null, peerId: 'p4', bootEpoch: 1, http: '', pid: 1, protocol: PROTOCOL_RANGE[0] };
  return {
    ...identity,
    hello: { ...identity, ...rest, extra: { join: role, role, ...versions } },
    credential,
    dialled: false,
    host: '127.0.0.1',
  };
}

function desk(
  linked: Peer,
  wallTime: () => number,
  added: () => Promise<unknown> = () => Promise.resolve({}),
  featureLevel = FIRST_FEATURE_LEVEL,
) {
  const asked: MemberOperation[] = [];
  const answers: JoinedFrame[] = [];
  const recorded: AuditEvent[] = [];
  const membership = {
    state: { map: { members: map.members } },
    call: (operation: MemberOperation) => {
      asked.push(operation);
      return added();
    },
  } as unknown as MemberChangeHandler;
  const made = new JoinServer({
    map,
    membership,
    secret: () => 'the secret of all of them',
    peer: (id) => (id === linked.id ? linked : undefined),
    featureLevel: () => featureLevel,
    stateBytes: () => 0,
    wallTime,
    send: (_to, parts) => {
      answers.push(decodeJoined(Buffer.concat(parts)));
      return true;
    },
    audit: {
      hasWrites: false,
      lost: 0,
      record: (event) => void recorded.push(event),
      flushed: () => Promise.resolve(),
    },
  });
  let request = 0;
  const ask = async (role: JoinRole, isAgain = false): Promise<JoinedFrame | undefined> => {
    if (!isAgain) request++;
    const bytes = Buffer.concat(encodeJoin({ bootEpoch: 1, request, timeoutMs: 1000, role, replaces: null }));
    made.frame(linked.id, bytes);
    await new Promise(setImmediate);
    return answers.at(-1);
  };
  return { ask, asked, recorded };
}

test('a token is accepted until it expires by the clock of the member', async () => {
  const expiresMs = 1_800_000_000_000;
  let now = expiresMs + TOKEN_CLOCK_TOLERANCE_MS;
  const { ask, asked, recorded } = desk(peer('voter', { type: 'token', role: 'voter', expiresMs }), () => now);
  expect(await ask('voter')).toMatchObject({ error: null, invitation: { secret: 'the secret of all of them' } });
  expect(asked).toHaveLength(1);
  // The peer was admitted while the token was valid, but sends its join request only now.
  now++;
  expect(await ask('voter')).toMatchObject({ contacts: [], error: { code: 'ERR_BAD_TOKEN' }, invitation: null });
  expect(asked).toHaveLength(1);
  const joined = { call: 'join', name: 'n4', role: 'voter', replaces: null, address: '127.0.0.1' };
  expect(recorded).toEqual([
    { ...joined, outcome: 'ok' },
    { ...joined, outcome: 'ERR_BAD_TOKEN' },
  ]);
});

test('a node that disconnects while it is added is recorded by its name', async () => {
  const linked = peer('voter', { type: 'secret' });
  let add = (): void => undefined;
  const { ask, recorded } = desk(
    linked,
    () => 0,
    () => new Promise<void>((resolve) => (add = resolve)),
  );
  await ask('voter');
  Object.assign(linked, { id: 'gone' });
  add();
  await new Promise(setImmediate);
  expect(recorded).toMatchObject([{ call: 'join', outcome: 'ok', name: 'n4', address: '127.0.0.1' }]);
});

test.each([
  ['learner', 'voter'],
  ['agent', 'voter'],
  ['agent', 'learner'],
  ['voter', 'agent'],
] as const)('a node that was admitted as %s cannot join as %s', async (judged, role) => {
  const { ask, asked } = desk(peer(judged, { type: 'secret' }), () => 0);
  expect(await ask(role)).toMatchObject({ contacts: [], error: { code: 'ERR_FORBIDDEN' }, invitation: null });
  expect(asked).toEqual([]);
  expect(await ask(judged)).toMatchObject({ error: null });
  expect(asked.map(({ type }) => type)).toEqual(judged === 'agent' ? [] : ['add']);
});

test('a waiting node gets the list of members, with each repeated request and each failure', async () => {
  let fail = (_error: Error): void => undefined;
  const added = () => new Promise((_resolve, reject) => (fail = reject));
  const { ask, asked } = desk(peer('voter', { type: 'secret' }), () => 0, added);
  expect(await ask('voter')).toBe(undefined);
  expect(await ask('voter', true)).toMatchObject({ contacts: ['n1:1'], error: null, invitation: null });
  fail(new KvorumError('ERR_NO_LEADER', 'there is none'));
  await new Promise(setImmediate);
  const last = await ask('voter');
  expect(last).toMatchObject({ contacts: ['n1:1'], error: { code: 'ERR_NO_LEADER' }, invitation: null });
  expect(asked).toHaveLength(2);
});

test('an agent gets the agent key, and no secret', async () => {
  const { ask } = desk(peer('agent', { type: 'token', role: 'agent', expiresMs: 9 }, ownVersions(2)), () => 0);
  const answer = await ask('agent');
  expect(answer?.invitation).toEqual({ map, agentKey: agentKeyOf('the secret of all of them') });
});
