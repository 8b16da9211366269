/** The web console as the HTTP server delivers it. */
import { gunzipSync } from 'node:zlib';

import { expect, test } from 'vitest';

import { serve } from '../../support/http/wire.ts';

/** Limit for the script and the styles together, compressed. */
const MAX_BYTES = 59_600;

/** Limit for the script of the flows, which the page loads after its start. */
const MAX_FLOWS_BYTES = 17_150;

const HTML = { accept: 'text/html,application/xhtml+xml,*/*;q=0.8' };

test('a browser gets the page with a strict policy, without a token', async () => {
  const { send } = await serve({ token: 'a-token-that-nobody-knows' });
  const { status, headers, text } = await send('/', { headers: HTML });
  expect(status).toBe(200);
  expect(headers).toMatchObject({
    'content-type': 'text/html; charset=utf-8',
    'cache-control': 'no-store',
    'x-frame-options': 'DENY',
    'referrer-policy': 'no-referrer',
    vary: 'Accept',
  });
  const policy = headers['content-security-policy'];
  expect(policy).toMatch(/^default-src 'none'; script-src 'self'; style-src 'self';/u);
  expect(policy).not.toContain('unsafe');
  expect(text).not.toMatch(/<script>|<style|\bon\w+=/u);
});

test('the page may call the other members, whatever they publish as their address', async () => {
  const { send, node } = await serve();
  const [self] = node.cluster().members;
  const member = (http: string | null, role: 'voter' | 'agent' = 'voter') => ({ ...self!, http, role });
  node.cluster = () => ({
    clusterId: '1',
    name: 'n1',
    leader: 'n1',
    term: 1,
    revision: 1,
    members: [
      member('http://10.0.0.2:7101/'),
      member('https://[fd00::1]/kvorum/'),
      member("http://x.test; script-src 'unsafe-inline'"),
      member('http://[fd00::2]:7102'),
      member('http://kvorum_3:7103'),
      member('javascript:alert(1)'),
      member(null),
      member('http://10.0.0.9:7101', 'agent'),
    ],
  });
  const { headers } = await send('/', { headers: HTML });
  const [connect] = /connect-src [^;]*/u.exec(String(headers['content-security-policy'])) ?? [];
  expect(connect).toBe("connect-src 'self' http://10.0.0.2:7101 https://* http://*:7102 http://*:7103");
});

test('its files are compressed, small, and cached for ever', async () => {
  const { send } = await serve();
  const { text } = await send('/', { headers: HTML });
  const names = [...text.matchAll(/"(console\/[^"]+\.(?:js|css))"/gu)].map(([, name]) => `/${name}`);
  expect(names).toHaveLength(2);
  let size = 0;
  for (const name of names) {
    const { status, headers, bytes } = await send(name, { headers: { 'accept-encoding': 'gzip, br' } });
    expect(status).toBe(200);
    expect(headers).toMatchObject({
      'content-type': expect.stringMatching(/^text\/(?:css|javascript); charset=utf-8$/u),
      'content-encoding': 'gzip',
      'cache-control': 'public, max-age=31536000, immutable',
      'x-content-type-options': 'nosniff',
    });
    size += bytes.length;
    const plain = await send(name, { headers: { 'accept-encoding': 'gzip;q=0' } });
    expect(plain.headers['content-encoding']).toBeUndefined();
    expect(gunzipSync(bytes).equals(plain.bytes)).toBe(true);
  }
  expect(size).toBeLessThan(MAX_BYTES);
});

test('the script of the flows is the only further script, and is small', async () => {
  const { send } = await serve();
  const [, main] = /"(console\/[^"]+\.js)"/u.exec((await send('/', { headers: HTML })).text)!;
  const names = [...(await send(`/${main}`)).text.matchAll(/\.\/([\w-]+\.js)/gu)].map(([, name]) => name);
  expect(names).toEqual([expect.stringMatching(/^flows-/u)]);
  const { status, bytes } = await send(`/console/${names[0]}`, { headers: { 'accept-encoding': 'gzip' } });
  expect(status).toBe(200);
  expect(bytes.length).toBeLessThan(MAX_FLOWS_BYTES);
});

test('only files of the console are served', async () => {
  const { send } = await serve();
  for (const name of ['x.js', 'kvorum-console.json', 'LICENSES.txt', '..%2f..%2fpackage.json', '__proto__', '%00']) {
    expect((await send(`/console/${name}`)).status, name).toBe(404);
  }
});

test('programs are redirected to the documentation, and so is everybody if the console is off', async () => {
  const { send } = await serve();
  expect(await send('/')).toMatchObject({ status: 302, headers: { location: '/docs' } });
  const { send: closed } = await serve({ console: false });
  expect(await closed('/', { headers: HTML })).toMatchObject({ status: 302, headers: { location: '/docs' } });
  const { text } = await send('/', { headers: HTML });
  const [, script] = /"(console\/[^"]+\.js)"/u.exec(text) ?? [];
  expect((await closed(`/${script}`)).status).toBe(404);
});
