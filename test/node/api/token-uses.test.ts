/** Uses of tokens of old secrets, which tell an operator when to delete the secret. */
import { expect, test } from 'vitest';

import { AccessGate } from '../../../src/node/api/access/access-gate.ts';
import { AccessApi } from '../../../src/node/api/access/access-api.ts';
import { TokenUses } from '../../../src/node/api/access/token-uses.ts';
import type { RequestHandler } from '../../../src/node/api/request-handler.ts';
import { newAccessToken } from '../../../src/transport/handshake/access-token.ts';

const DAY_MS = 86_400_000;
const [OLD, NEW] = ['the old secret of the test', 'the new secret of the test'];

function apiOf(clock: { readonly now: number }, secrets: () => readonly string[]): AccessApi {
  const calls = {
    env: { now: () => clock.now, wallTime: () => clock.now },
    machine: { access: null, accessRevision: 0 },
    confirm: () => Promise.resolve(),
  } as unknown as RequestHandler;
  const gate = new AccessGate(
    () => null,
    () => clock.now,
  );
  return new AccessApi({ calls, gate, clusterId: '1', secrets });
}

function tokenOf(secret: string, name: string, expiresMs = 90 * DAY_MS): string {
  return newAccessToken(secret, { clusterId: '1', name, expiresMs }).token;
}

test('a principal is listed with its last use of an old token, until 8 days have passed', async () => {
  const clock = { now: 0 };
  let secrets = [OLD];
  const api = apiOf(clock, () => secrets);
  const listed = async () => (await api.get()).oldSecret;

  const orders = tokenOf(OLD, 'orders');
  const stock = tokenOf(OLD, 'stock', DAY_MS);
  for (const token of [orders, stock]) expect(api.authenticate(token)).not.toBeNull();
  expect(await listed()).toEqual([]);
  secrets = [NEW, OLD];
  clock.now = 2 * DAY_MS;
  api.authenticate(orders);
  expect(api.authenticate(stock)).toBeNull();
  const uses = [
    { principal: 'orders', lastUsedMs: 2 * DAY_MS },
    { principal: 'stock', lastUsedMs: 0 },
  ];
  expect(await listed()).toEqual(uses);
  clock.now = 8 * DAY_MS;
  api.authenticate(tokenOf(NEW, 'orders'));
  expect(await listed()).toEqual(uses.slice(0, 1));
  clock.now = 10 * DAY_MS;
  expect(await listed()).toEqual([]);
  api.authenticate(orders);
  expect(await listed()).toHaveLength(1);
  secrets = [NEW];
  expect(await listed()).toEqual([]);
});

test('the secrets are read once a second for all verified tokens, and at once for a new token', () => {
  const clock = { now: 0 };
  let reads = 0;
  let secrets = [OLD];
  const api = apiOf(clock, () => {
    reads++;
    return secrets;
  });
  const tokens = Array.from({ length: 20 }, () => tokenOf(OLD, 'orders'));
  const accepted = (): number => tokens.filter((token) => api.authenticate(token) !== null).length;
  expect([accepted(), reads]).toEqual([20, 20]);
  clock.now = 1000;
  expect([accepted(), reads]).toEqual([20, 21]);
  secrets = [NEW];
  clock.now = 1999;
  expect([accepted(), reads]).toEqual([20, 21]);
  expect([api.authenticate(tokenOf(NEW, 'orders'))?.name, reads]).toEqual(['orders', 22]);
  clock.now = 2000;
  expect([accepted(), reads]).toEqual([0, 22]);
});

test('the least recent of more than 10,000 principals is forgotten', () => {
  const uses = new TokenUses();
  for (let i = 0; i <= 10_000; i++) uses.record(OLD, `p${i}`, i);
  const names = uses.ofOldSecrets([NEW, OLD], 10_000).map(({ principal }) => principal);
  expect([names.length, names[0], names.at(-1)]).toEqual([10_000, 'p10000', 'p1']);
});
