/**
 * The service of due-runs.ts. It is JavaScript on the built kit, since the stripping of types would
 * add to its memory, and so hide the growth.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { service } from '../../../dist/src/kit/index.js';

const CALL_MS = 20;
const [cluster, outageMs] = process.argv.slice(2);
const errors = new Set();
/** Signals of the shards. A lost lease aborts them. */
const signals = new Set();
const bank = { open: 0, most: 0, charges: 0, downUntil: null };

const billing = service('billing', {
  cluster,
  onError: (error) => error.message === 'the bank is down' || errors.add(String(error)),
});

async function charge({ signal }) {
  signals.add(signal);
  bank.downUntil ??= performance.now() + Number(outageMs);
  bank.most = Math.max(bank.most, ++bank.open);
  await sleep(CALL_MS);
  bank.open--;
  if (performance.now() < bank.downUntil) throw new Error('the bank is down');
  return ++bank.charges;
}

billing.flow('renewal', async (run, due) => {
  await run.sleep(due - Date.now(), { name: 'month' });
  await run.step('charge', charge, { retryFor: '1d' });
});
await billing.start();
process.on('message', () => {
  const lostShards = [...signals].filter(({ aborted }) => aborted).length;
  const mib = Math.round(process.resourceUsage().maxRSS / 1024);
  process.send({ mib, lostShards, charges: bank.charges, most: bank.most, errors: [...errors] });
});
process.send('started');
