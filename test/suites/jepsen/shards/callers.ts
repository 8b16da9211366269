/**
 * Callers of the order service: `node callers.ts SETTINGS`. They send requests for orders to the
 * owners of their shards at a steady rate, each with an id of its own, and record the outcomes. The
 * process ends when it is told to stop and all calls have been answered.
 */
import { openSync, writeSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';

import { connect, KvorumError } from '../../../../src/client/index.ts';
import type { CallersSettings } from './callers-process.ts';
import { nowUs, type CallRecord } from './records.ts';
import { SPACE } from './worker-process.ts';

/** Calls wait for the next owner of a dead worker's shards. */
const TIMEOUT = '30s';
const MAX_OPEN_CALLS = 1000;
/** Half of the calls go to few orders, so that calls for the same order overlap. */
const BUSY_ORDERS = 32;

interface Answer {
  readonly balance?: number;
  readonly outcome?: 'none' | 'unknown';
  readonly reason?: string;
}

const { nodes, orders, callsPerSecond, file } = JSON.parse(process.argv[2] ?? '') as CallersSettings;
const client = connect(nodes);
const records = openSync(file, 'w');
const open = new Set<Promise<void>>();
let isStopping = false;

async function call(id: string): Promise<void> {
  const name = String(Math.floor(Math.random() * (Math.random() < 0.5 ? BUSY_ORDERS : orders)));
  const amount = 1 + Math.floor(Math.random() * 100);
  const startUs = nowUs();
  const result = await outcomeOf(id, name, amount);
  const record: CallRecord = { id, name, balance: null, reason: null, ...result, startUs, endUs: nowUs() };
  writeSync(records, `${JSON.stringify(record)}\n`);
}

async function outcomeOf(
  id: string,
  name: string,
  amount: number,
): Promise<Pick<CallRecord, 'outcome'> & Partial<CallRecord>> {
  try {
    const response = await client
      .shards(SPACE)
      .route(
        name,
        ({ address, signal }) =>
          fetch(`http://${address}/orders/${name}?amount=${amount}&call=${id}`, { method: 'POST', signal }),
        { timeout: TIMEOUT },
      );
    const { balance, outcome = 'unknown', reason = response.statusText } = (await response.json()) as Answer;
    return response.ok && balance !== undefined ? { outcome: 'done', balance } : { outcome, reason };
  } catch (error) {
    const isWithoutEffect = KvorumError.is(error) && error.outcome === 'none';
    return { outcome: isWithoutEffect ? 'none' : 'unknown', reason: String(error) };
  }
}

process.on('message', () => {
  isStopping = true;
});
process.on('disconnect', () => process.exit(0));

const startedAt = performance.now();
for (let count = 0; !isStopping; count++) {
  const dueMs = startedAt + (count * 1000) / callsPerSecond - performance.now();
  if (dueMs > 0) await delay(dueMs);
  if (open.size >= MAX_OPEN_CALLS) await Promise.race(open);
  const running = call(`call-${count}`);
  open.add(running);
  void running.then(() => open.delete(running));
}
await Promise.all(open);
await client.close();
process.exit(0);
