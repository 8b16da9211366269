/** A database whose transactions keep its only connection for a while. */
import { sleep } from '../../../../src/base/environment.ts';
import type { Database, ServiceOptions } from '../../../../src/kit/index.ts';

/** Returns the database of a simulated process. `delayMs` is called for each transaction. */
export function slowDatabase({ db, environment }: ServiceOptions, delayMs: () => number): Database {
  return {
    ...db!,
    transaction: (work, options) =>
      db!.transaction(async (sql) => {
        const ms = delayMs();
        if (ms > 0) await sleep(environment!, ms);
        return await work(sql);
      }, options),
  };
}
