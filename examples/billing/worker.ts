/** A worker: `node worker.ts`. Start as many as you like, with the same variables. */
import { once } from 'node:events';

import { startBilling } from './billing.ts';
import { openDatabase } from './database.ts';

const { BANK_URL, OFFICE_URL, DATABASE_URL } = process.env;
if (!BANK_URL || !OFFICE_URL || !DATABASE_URL) throw new Error('set BANK_URL, OFFICE_URL and DATABASE_URL');

// The service finds its cluster by KVORUM_ENDPOINTS.
const billing = await startBilling({ db: await openDatabase(DATABASE_URL) }, { bank: BANK_URL, office: OFFICE_URL });
console.log('the worker has started');

await once(process, 'SIGTERM');
await billing.close();
process.exit(0);
