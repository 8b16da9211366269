/**
 * Shows that a rolling deploy fails no request of a picker: `node
 * test/suites/load/rolling-servers.ts`. Three servers run under `kvorum service register`, and are
 * replaced in turn, while 16 callers send requests without retries. A server only does what Node.js
 * offers: `close` at SIGTERM.
 *
 * Further arguments go to `kvorum service register`, such as `--drain-delay 0`.
 */
import { once } from 'node:events';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { connect } from '../../../src/client/index.ts';
import { Cluster, freePorts, STABLE } from '../../support/processes/node-cluster.ts';
import { until } from '../../../src/lab/until.ts';
import { spawnBound } from '../../support/processes/bound-child.ts';

const SERVERS = 3;
const REPLACEMENTS = 12;
const CALLERS = 16;
/** Time in which news reaches the picker. On loopback, it would often be faster than a signal. */
const NEWS_MS = 100;
const KVORUM = path.join(import.meta.dirname, '../../../cmd/kvorum.ts');
const SERVER = `
  const server = require('node:http').createServer((_, response) => setTimeout(() => response.end('paid'), 5));
  server.listen(process.env.KVORUM_ADDRESS.split(':')[1], '127.0.0.1');
  process.once('SIGTERM', () => server.close());
`;

async function distantFetch(...request: Parameters<typeof fetch>): Promise<Response> {
  const response = await fetch(...request);
  const delay = new TransformStream<Uint8Array, Uint8Array>({
    transform: async (bytes, next) => next.enqueue(await sleep(NEWS_MS, bytes)),
  });
  return new Response(response.body?.pipeThrough(delay), response);
}

await using stack = new AsyncDisposableStack();
const cluster = stack.adopt(await Cluster.create({ nodes: 1, args: STABLE }), (each) => each.destroy());
await cluster.startAll();
const { url } = cluster.nodes[0]!;
const picker = await stack
  .use(connect(url, { fetch: distantFetch }))
  .services.pick('payments')
  .ready();

/** Resolves when the picker has the server. Returns the function that stops it. */
async function startServer(): Promise<() => Promise<void>> {
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const options = ['--endpoints', url, '--address', address, '--check-tcp', '--check-interval', '200ms'];
  const command = ['--', process.execPath, '-e', SERVER];
  const args = [KVORUM, 'service', 'register', 'payments', ...options, ...process.argv.slice(2), ...command];
  const child = spawnBound([process.execPath, ...args], { stdio: ['ignore', 'inherit', 'inherit'], detached: true });
  const exited = once(child, 'exit');
  const stop = async (): Promise<void> => {
    child.kill('SIGTERM');
    await exited;
  };
  stack.defer(stop);
  await until(() => picker.instances.some((each) => each.address === address), { what: 'the server is passing' });
  return stop;
}

const stops = await Promise.all(Array.from({ length: SERVERS }, startServer));
const counts = { sent: 0, failed: 0 };
const done = new AbortController();
const callers = Array.from({ length: CALLERS }, async () => {
  while (!done.signal.aborted) {
    counts.sent++;
    const answer = await picker.use(async ({ address }) => (await fetch(`http://${address}/`)).text()).catch(String);
    if (answer !== 'paid') counts.failed++;
  }
});
try {
  for (let turn = 0; turn < REPLACEMENTS; turn++) {
    stops.push(await startServer());
    await stops.shift()!();
  }
} finally {
  done.abort();
  await Promise.all(callers);
}
console.log(`${REPLACEMENTS} servers replaced: ${counts.failed} of ${counts.sent} requests failed`);
process.exitCode = counts.failed === 0 ? 0 : 1;
