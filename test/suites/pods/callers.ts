/**
 * Runs in a pod, on the image of Kvorum, and writes until the pod ends. Each finished call appends
 * a line of JSON to /tmp/calls.
 *
 *     node callers.ts keys CLIENT_SERVICE_URL HEADLESS_SERVICE_URL
 *     node callers.ts orders URL_OF_EXAMPLES_PEERS
 */
import { appendFileSync, readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

import type * as library from '../../../src/client/index.ts';

export interface Call {
  readonly caller: string;
  /** Key that the call writes. */
  readonly key: string;
  readonly beganMs: number;
  readonly endedMs: number;
  /** Null if the write was acknowledged. */
  readonly error: string | null;
}

const PAUSE_MS = 100;
const CLIENT = '/opt/kvorum/dist/src/client/index.js';
const [kind, url = '', headlessUrl = ''] = process.argv.slice(2);

async function repeat(caller: string, prefix: string, write: (key: string) => Promise<unknown>): Promise<never> {
  for (let count = 0; ; count++) {
    const [key, beganMs] = [`${prefix}${caller}-${count}`, Date.now()];
    const error = await write(key).then(() => null, String);
    const call: Call = { caller, key, beganMs, endedMs: Date.now(), error };
    appendFileSync('/tmp/calls', `${JSON.stringify(call)}\n`);
    await sleep(PAUSE_MS);
  }
}

/** Sends one request without retries, as curl does. */
function send(target: string, options: https.RequestOptions, body: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const { request } = target.startsWith('https:') ? https : http;
    const sent = request(target, { ...options, signal: AbortSignal.timeout(30_000) }, (response) => {
      const status = response.statusCode!;
      text(response).then((reply) => (status < 300 ? resolve() : reject(new Error(`${status} ${reply}`))), reject);
    });
    sent.on('error', reject).end(body);
  });
}

async function writeKeys(): Promise<void> {
  const { connect } = (await import(CLIENT)) as typeof library;
  const token = (): string => readFileSync(process.env['KVORUM_HTTP_TOKEN_FILE']!, 'utf8').trim();
  const ca = readFileSync(process.env['KVORUM_CA_FILE']!, 'utf8');
  const clients = {
    service: connect(url, { token, ca }),
    headless: connect(headlessUrl, { token, ca }),
    discovery: connect(url, { token, ca, discover: true }),
  };
  const options = (): https.RequestOptions => ({
    method: 'PUT',
    agent: false,
    ca,
    headers: { authorization: `Bearer ${token()}` },
  });
  await Promise.all([
    ...Object.entries(clients).map(([name, client]) => repeat(name, 'load/', (key) => client.put(key, key))),
    repeat('curl', 'load/', (key) => send(`${url}/v1/kv/${key}`, options(), key)),
  ]);
}

async function placeOrders(): Promise<void> {
  const customers = Object.entries({ 'keep-alive': true, 'new-connections': false }).map(([name, keepAlive]) => {
    const agent = new http.Agent({ keepAlive });
    const options = { method: 'POST', agent, headers: { 'content-type': 'application/json' } };
    return repeat(name, 'orders/', async (key) => {
      await send(`${url}/${key}/items`, options, '{"cup":100}');
      await send(`${url}/${key}/pay`, options, '{}');
    });
  });
  await Promise.all(customers);
}

await (kind === 'keys' ? writeKeys() : placeOrders());
