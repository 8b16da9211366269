/**
 * A service for the drills of the manual. It knows only its variables, holds a lock, writes
 * numbered keys, and watches them. It prints a line of JSON for each write, event and failure.
 *
 *   node order-service.ts NAME
 */
import { setTimeout as delay } from 'node:timers/promises';

import { connect, type KvorumError } from '../../../src/client/index.ts';

const PAUSE_MS = 50;

const prefix = `orders/${process.argv[2]}/`;
const say = (line: object): void => console.log(JSON.stringify(line));
const failure = (error: unknown): string => `${(error as KvorumError).code}: ${(error as Error).message}`;

// The service ends with the drill.
process.stdin.on('end', () => process.exit()).resume();

const client = connect(undefined, { timeout: '60s' });
const lock = await client.lock(`${prefix}lock`, { ttl: '15s' });
lock.signal.addEventListener('abort', () => say({ failure: `the lock is lost: ${failure(lock.signal.reason)}` }));

const watch = client.watch({ prefix });
await watch.ready();
void (async () => {
  for await (const { events } of watch)
    for (const { key } of events) say({ watched: Number(key.slice(prefix.length)) });
})().catch((error: unknown) => say({ failure: `the watch has ended: ${failure(error)}` }));

for (let number = 1; ; number++) {
  await client.put(`${prefix}${number}`, String(number)).then(
    () => say({ written: number }),
    (error: unknown) => say({ failure: `write ${number}: ${failure(error)}` }),
  );
  await delay(PAUSE_MS);
}
