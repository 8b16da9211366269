/**
 * Membership changes through the remote protocol: results are the same as in the node's own
 * process, and arguments of the wrong type are refused.
 */
import { beforeEach, describe, expect, test } from 'vitest';

import { KvorumError } from '../../../src/errors.ts';
import { GROUP_CALLS } from '../../../src/api/call-table.ts';
import type { NewMember } from '../../../src/api/kvorum-node.ts';
import { FakeNode, lastCall } from '../../support/http/fake-node.ts';
import { wireTo } from './wire.ts';
import type { Wire } from './wire.ts';

const N2: NewMember = { name: 'n2', peerId: '12D3KooWTwo', address: '10.0.0.2:7201' };

let node: FakeNode;
let wire: Wire;
beforeEach(() => {
  node = new FakeNode();
  wire = wireTo(node);
});

test('every call, with its arguments there and its answer back', async () => {
  const { members } = wire.remote;
  expect(await members.add(N2, { timeoutMs: 900 })).toEqual({ id: '102', name: 'n2', role: 'learner' });
  expect(lastCall(node)).toEqual(['members.add', N2, { timeoutMs: 900 }]);
  expect(await members.promote('n2', { timeoutMs: 800 })).toEqual({ id: '102', name: 'n2', role: 'voter' });
  expect(lastCall(node)).toEqual(['members.promote', 'n2', { timeoutMs: 800 }]);
  expect(await members.demote('101', { timeoutMs: 700 })).toEqual({ id: '101', name: 'n1', role: 'learner' });
  expect(lastCall(node)).toEqual(['members.demote', '101', { timeoutMs: 700 }]);
  expect(await members.replace('n2', 'n1', { timeoutMs: 600 })).toEqual({ id: '101', name: 'n1', role: 'voter' });
  expect(lastCall(node)).toEqual(['members.replace', 'n2', 'n1', { timeoutMs: 600 }]);
  expect(await members.remove('n2', { timeoutMs: 500 })).toEqual({ removed: false });
  expect(lastCall(node)).toEqual(['members.remove', 'n2', { timeoutMs: 500 }]);
  const token = { ttlMs: 60_000, role: 'agent', timeoutMs: 400 } as const;
  expect(await members.createToken(token)).toEqual({ token: 'kvt-agent', expiresMs: 1_800_000_060_000 });
  expect(lastCall(node)).toEqual(['members.createToken', token]);
});

test('optional arguments can be left out', async () => {
  const { members } = wire.remote;
  const whole: NewMember = { ...N2, role: 'voter', replaces: 'n9' };
  await members.add(whole);
  expect(lastCall(node)).toEqual(['members.add', whole, {}]);
  await members.add(N2);
  expect(lastCall(node)).toEqual(['members.add', N2, {}]);
  await members.promote('n2');
  expect(lastCall(node)).toEqual(['members.promote', 'n2', {}]);
  await members.createToken();
  expect(lastCall(node)).toEqual(['members.createToken', {}]);
});

test('an error of the node arrives with its code, outcome and details', async () => {
  node.error = new KvorumError('ERR_NOT_CAUGHT_UP', 'it lags', { details: { behind: 41 } });
  await expect(wire.remote.members.promote('n2')).rejects.toMatchObject({
    code: 'ERR_NOT_CAUGHT_UP',
    outcome: 'none',
    message: 'it lags',
    details: { behind: 41 },
  });
  node.error = new KvorumError('ERR_TIMEOUT', 'no answer in time', { outcome: 'unknown' });
  await expect(wire.remote.members.remove('n2')).rejects.toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
});

describe('an abort reaches the node, which stops waiting', () => {
  test.each([
    ['add', (signal: AbortSignal) => wire.remote.members.add(N2, { signal })],
    ['promote', (signal: AbortSignal) => wire.remote.members.promote('n1', { signal })],
    ['demote', (signal: AbortSignal) => wire.remote.members.demote('n1', { signal })],
    ['replace', (signal: AbortSignal) => wire.remote.members.replace('n1', 'n2', { signal })],
    ['remove', (signal: AbortSignal) => wire.remote.members.remove('n1', { signal })],
  ] as const)('%s', async (_, call) => {
    node.hold();
    const controller = new AbortController();
    const waiting = call(controller.signal);
    await expect.poll(() => node.calls.length).toBe(1);
    const { signal } = node.calls[0]!.options;
    expect(signal?.aborted).toBe(false);
    controller.abort(new Error('enough'));
    await expect(waiting).rejects.toThrow('enough');
    await expect.poll(() => signal?.aborted).toBe(true);
    await expect.poll(() => wire.session.inflight).toBe(0);
  });
});

describe('arguments of another type do not reach the node', () => {
  test.each<[number, unknown[], RegExp]>([
    [GROUP_CALLS.members.add.number, [], /^member /],
    [GROUP_CALLS.members.add.number, ['n2'], /^member /],
    [GROUP_CALLS.members.add.number, [{}], /^name /],
    [GROUP_CALLS.members.add.number, [{ ...N2, name: 7 }], /^name /],
    [GROUP_CALLS.members.add.number, [{ ...N2, peerId: null }], /^peerId /],
    [GROUP_CALLS.members.add.number, [{ ...N2, address: ['10.0.0.2:7201'] }], /^address /],
    [GROUP_CALLS.members.add.number, [{ ...N2, role: 'agent' }], /^role must be one of voter, learner$/],
    [GROUP_CALLS.members.add.number, [{ ...N2, replaces: 1 }], /^replaces /],
    [GROUP_CALLS.members.add.number, [N2, { timeoutMs: '1s' }], /^timeoutMs /],
    [GROUP_CALLS.members.promote.number, [], /^member /],
    [GROUP_CALLS.members.promote.number, [102], /^member /],
    [GROUP_CALLS.members.demote.number, [{ name: 'n1' }], /^member /],
    [GROUP_CALLS.members.replace.number, ['n1'], /^by /],
    [GROUP_CALLS.members.replace.number, ['n1', 102], /^by /],
    [GROUP_CALLS.members.remove.number, [true], /^member /],
    [GROUP_CALLS.members.createToken.number, ['1h'], /^options /],
    [GROUP_CALLS.members.createToken.number, [{ ttlMs: '1h' }], /^ttlMs /],
    [GROUP_CALLS.members.createToken.number, [{ role: 'leader' }], /^role must be one of voter, learner, agent$/],
  ])('%d %j', async (method, positional, message) => {
    const asked = wire.requester.call([0, method, ...positional], (answer) => answer);
    await expect(asked).rejects.toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
      message: expect.stringMatching(message) as string,
    });
    expect(node.calls).toEqual([]);
    expect(wire.thrown).toEqual([]);
  });

  test('unknown fields of a newer caller are ignored', async () => {
    const given = { ...N2, zone: 'eu', role: undefined, replaces: undefined };
    await wire.requester.call([0, GROUP_CALLS.members.add.number, given, { urgent: true }], (answer) => answer);
    expect(lastCall(node)).toEqual(['members.add', N2, {}]);
  });

  test('text that has no UTF-8 form is not sent', async () => {
    await expect(wire.remote.members.promote('\ud800')).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
    await expect(wire.remote.members.replace('n1', '\ud800')).rejects.toMatchObject({ code: 'ERR_INVALID_ARGUMENT' });
    expect(wire.sent.requests).toBe(0);
  });
});

test('the member list arrives at once, and again after each change', async () => {
  const { members } = wire.remote;
  expect((await members.list({ timeoutMs: 300 })).map(({ name }) => name)).toEqual(['n1']);
  expect(lastCall(node)).toEqual(['members.list', { timeoutMs: 300 }]);
  node.members.show('n1', { metadata: { zone: 'b' }, incarnation: 2 ** 40 });
  const watch = members.watch();
  const first = await watch.next();
  expect(first.value).toMatchObject([{ name: 'n1', health: 'alive', metadata: { zone: 'b' }, incarnation: 2 ** 40 }]);
  const second = watch.next();
  node.members.show('n1', { health: 'suspect' });
  expect((await second).value).toMatchObject([{ health: 'suspect' }]);
  // The watch ends when the node closes.
  const third = watch.next();
  node.members.closed.abort();
  expect(await third).toEqual({ done: true, value: undefined });
  const controller = new AbortController();
  const other = members.watch({ signal: controller.signal });
  controller.abort();
  expect(await other.next()).toEqual({ done: true, value: undefined });
});
