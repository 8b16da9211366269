/** A worker: `node worker.ts`. Start as many as you like. */
import { once } from 'node:events';

import { startWorker } from './checkout.ts';
import { configFromEnvironment } from './shop.ts';

const { pool, shop } = await startWorker(configFromEnvironment());
console.log('the worker has started');

await once(process, 'SIGTERM');
await shop.close();
await pool.end();
