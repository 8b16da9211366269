/**
 * Places the orders of `etcd-load/lone` by `transact`, one at a time, and prints their median
 * latency: `node bench/hosts/lone-order.ts URL SAMPLES`.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '../../src/client/index.ts';
import { median } from '../result.ts';

const [url, samples] = process.argv.slice(2);
await using client = connect(url);
const timesMs: number[] = [];
for (let n = 0; n < Number(samples); n++) {
  // A random pause keeps the calls out of step with the heartbeats.
  await sleep(10 + Math.random() * 10);
  const began = performance.now();
  await client.transact(async (tx) => {
    const [stock, wallet] = await Promise.all([tx.get<number>('lone/stock'), tx.get<number>('lone/wallet')]);
    tx.put('lone/stock', (stock ?? 0) + 1);
    tx.put('lone/wallet', (wallet ?? 0) + 1);
    tx.put(`lone/transact/${n}`, 'placed');
  });
  timesMs.push(performance.now() - began);
}
console.log(median(timesMs));
