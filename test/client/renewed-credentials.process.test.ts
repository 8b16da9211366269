/** Tests clients whose tokens and authorities are replaced while they run. */
import { rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, expect, onTestFinished, test, vi } from 'vitest';

import { accessOf } from '../../src/api/access.ts';
import { renewalsOf } from '../../src/client/cells/cell-opener.ts';
import { following } from '../../src/client/credential-file.ts';
import { connect, type ConnectOptions } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';
import { newAccessToken } from '../../src/transport/handshake/access-token.ts';
import { SECRET } from '../etcd/auth/served-node.ts';
import { needs, program } from '../support/needs.ts';
import { Authority } from '../support/authority.ts';
import { freePorts } from '../support/processes/ports.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const PATIENT = { timeout: 20_000 };

afterEach(() => {
  vi.unstubAllEnvs();
  vi.restoreAllMocks();
});

async function serve(http = {}) {
  const node = await startNode({ dataDir: testDirectory(), secret: SECRET, http: { port: 0, ...http } });
  onTestFinished(() => node.close());
  return node;
}

function open(endpoint: string | undefined, options: ConnectOptions = {}) {
  const client = connect(endpoint, options);
  onTestFinished(() => client.close());
  return client;
}

test.each(['http', 'kvorum'])('%s: a lock and a watch outlast the token of their start', async (scheme) => {
  const node = await serve();
  const access = accessOf(node)!;
  await access.apply({ enforce: true, principals: { orders: { write: ['orders/'] } } });
  let { token } = await access.createToken('orders');
  const client = open(scheme === 'http' ? node.url! : `kvorum://${node.address}`, { token: () => token });
  const lock = await client.lock('orders/lock');
  const watch = client.watch({ prefix: 'orders/' });
  await watch.ready();
  const write = async (key: string) => (await client.put(key, 'a')).revision;

  const former = token;
  ({ token } = await access.createToken('orders'));
  // A client of the peer port reads the token by a timer, which is due before this one.
  await delay(300);
  await access.revoke(former);
  await write('orders/0');
  await write('orders/1');
  expect((await watch.next()).value).toMatchObject({ events: [{ key: 'orders/0' }] });
  expect((await watch.next()).value).toMatchObject({ events: [{ key: 'orders/1' }] });

  // A client whose token has ended goes on when it gets another one.
  await access.revoke(token);
  await expect(write('orders/2')).rejects.toMatchObject({ code: 'ERR_FORBIDDEN' });
  ({ token } = await access.createToken('orders'));
  await vi.waitFor(() => write('orders/2'), PATIENT);
  expect(lock.signal.aborted).toBe(false);
  await lock.release();
});

test('a client trusts the authorities that KVORUM_CA_FILE has now', needs(program('openssl')), async () => {
  const [right, wrong] = [new Authority(testDirectory()), new Authority(testDirectory(), 'other')];
  const { certFile, keyFile } = right.issue('n1');
  const [port] = await freePorts(1);
  await serve({ tls: { port, certFile, keyFile } });
  const file = path.join(testDirectory(), 'ca.crt');
  vi.stubEnv('KVORUM_ENDPOINTS', `https://127.0.0.1:${port}`);
  vi.stubEnv('KVORUM_CA_FILE', file);
  expect(() => connect()).toThrow(/KVORUM_CA_FILE: ENOENT/u);
  writeFileSync(file, 'no certificate');
  expect(() => connect()).toThrow(/has no certificate/u);
  writeFileSync(file, wrong.certificate);
  const client = open(undefined);
  await expect(client.get('a', { timeout: '1s' })).rejects.toThrow(/unable to get local issuer/u);
  writeFileSync(file, wrong.certificate + right.certificate);
  await client.put('a', 'b');
  rmSync(file);
  await client.delete('a');
});

test('the last content of a file stays while it is unusable, and a lasting problem is reported once', () => {
  let nowMs = 0;
  vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
  const warning = vi.spyOn(process, 'emitWarning').mockReturnValue();
  let content: string | undefined | Error = 'first';
  const read = following(() => {
    if (content instanceof Error) throw content;
    return content;
  });
  const after = (ms: number, next: typeof content): string => {
    [nowMs, content] = [nowMs + ms, next];
    return read();
  };
  const missing = new Error('ENOENT');
  expect([after(999, 'second'), after(1, 'second')]).toEqual(['first', 'second']);
  expect([after(1000, undefined), after(1000, missing), after(9000, missing)]).toEqual(['second', 'second', 'second']);
  expect(warning).not.toHaveBeenCalled();
  expect([after(1000, missing), after(60_000, missing), after(1000, 'third')]).toEqual(['second', 'second', 'third']);
  expect(warning).toHaveBeenCalledOnce();
});

test('each cell takes the new token of its own cluster, wherever its line is', () => {
  const tokenOf = (clusterId: string) => newAccessToken(SECRET, { clusterId, name: 'a', expiresMs: 1 }).token;
  for (const [own, other] of [
    ['7', '71'],
    ['18446744073709551615', '18446744073709551614'],
  ] as const) {
    const [first, second, third, foreign] = [tokenOf(own), tokenOf(own), tokenOf(own), tokenOf(other)];
    let lines = [foreign, first];
    const token = renewalsOf(first, lines, () => lines.join('\n'));
    const given = (...next: string[]): string => ((lines = next), token());
    expect(given(tokenOf(other), first)).toBe(first);
    expect(given(foreign, first, second)).toBe(second);
    expect(given(foreign)).toBe(second);
    expect(given(first, second, foreign)).toBe(second);
    expect(given(third, second)).toBe(third);
    expect(given(second)).toBe(second);
  }
});
