/** A worker: `node worker.ts`. Start as many as you like. */
import { startWorker } from './checkout.ts';
import { configFromEnvironment } from './shop.ts';

const { pool, shop } = await startWorker(configFromEnvironment());
console.log('the worker has started');

process.once('SIGTERM', async () => {
  await shop.close();
  await pool.end();
});
