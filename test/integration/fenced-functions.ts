/**
 * Generates functions for `withFence`, and judges what they leave in the database: all writes of a
 * call that has resolved, none of a call that has rejected, and nothing after the next claim. If
 * the function's own commit has returned, the writes before it stay in any case.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { Random } from '../../src/testing/random.ts';

/** Builds a statement. The returned function sends it, perhaps much later. */
export type Prepare = (text: string) => () => Promise<readonly unknown[]>;

export interface FencedDriver {
  readonly prepare: Prepare;
  readonly fenced: <T>(holder: { name: string; token: number }, work: (prepare: Prepare) => Promise<T>) => Promise<T>;
  /** Statement that fails, and ends its transaction. */
  readonly fatal: string;
}

const OWN_ERROR = new Error('out of stock');
const ACTS = ['write', 'write', 'pause', 'all', 'all', 'inner', 'inner', 'forget', 'late', 'next', 'fail'] as const;

/** Resolves with the faults, and with whether the call has committed. */
export async function playFunction(
  driver: FencedDriver,
  seed: number,
): Promise<{ faults: string[]; isCommitted: boolean }> {
  const random = new Random(seed).fork();
  const name = `orders/${seed}`;
  const read = async (prepare: Prepare): Promise<string> =>
    (await prepare(`select n from book where seed = ${seed} order by n`)())
      .map((row) => (row as { n: number }).n)
      .join();
  const wanted: number[] = [];
  /** Wanted writes that have succeeded. */
  const written: number[] = [];
  const branches: Promise<unknown>[] = [];
  const branch = (work: Promise<unknown>): Promise<unknown> => (branches.push(work.catch(() => null)), work);
  const over = Promise.withResolvers<void>();
  let next: Promise<string> | null = null;
  const takeOver = (): Promise<string> => (next ??= driver.fenced({ name, token: 2 }, read));
  let [count, mustFail, hasForgotten, hasCommitted] = [0, false, false, false];

  const work = async (prepare: Prepare): Promise<void> => {
    const insertion = (isWanted = true): (() => Promise<unknown>) => {
      const n = count++;
      if (isWanted) wanted.push(n);
      const send = prepare(`insert into book values (${seed}, ${n})`);
      return () => send().then(() => isWanted && written.push(n));
    };
    const fail = async (depth: number): Promise<void> => {
      mustFail = true;
      const way = random.pick(['throw', 'throw', 'time-out', 'break', 'commit']);
      if (way === 'time-out') await Promise.race([branch(sleep(2).then(() => acts(depth + 1))), sleep(1)]);
      if (way === 'break') await prepare(driver.fatal)().catch(() => insertion()());
      if (way === 'commit' && depth === 0)
        await prepare('commit')()
          .then(() => (hasCommitted = true))
          .then(insertion());
      throw OWN_ERROR;
    };
    const acts = async (depth: number): Promise<void> => {
      for (let left = random.pick([1, 2, 4]); left > 0; left--) {
        const act = depth > 1 ? random.pick(['write', 'pause']) : random.pick(ACTS);
        if (act === 'write') await insertion()();
        else if (act === 'pause') await sleep(random.pick([1, 3])).then(insertion());
        else if (act === 'all') await Promise.all([branch(acts(depth + 1)), branch(acts(depth + 1))]);
        else if (act === 'late') void branch(over.promise.then(insertion(false)));
        else if (act === 'next') void branch(takeOver());
        else if (act === 'fail') await fail(depth);
        else if (act === 'forget') {
          hasForgotten = true;
          const [first, second] = [insertion(), insertion()];
          void branch(first().then(second));
        } else {
          // As on any connection, a rollback would also undo the statements of other branches.
          const isKept = depth > 0 || hasForgotten || random.chance(0.5);
          await prepare(random.pick(['begin', 'BEGIN;', '/* a; b */ begin transaction']))();
          await insertion(isKept)();
          await prepare(isKept ? random.pick(['commit', 'END;']) : 'rollback')();
        }
      }
    };
    await branch(acts(0));
  };

  const failure = await driver.fenced({ name, token: 1 }, work).then(() => null, String);
  const atClaim = await takeOver();
  over.resolve();
  // A driver may never answer the statements that waited for a broken connection.
  for (const each of branches) await Promise.race([each, sleep(100)]);
  const committed = hasCommitted ? written.toSorted((a, b) => a - b) : [];
  const [found, expected] = [await read(driver.prepare), (failure === null ? wanted : committed).join()];
  const faults = [
    found !== expected && `the call has ended with ${failure}, and written [${found}] instead of [${expected}]`,
    found !== atClaim && `the next holder has read [${atClaim}], and now there is [${found}]`,
    mustFail !== (failure !== null) && `the call has ended with ${failure}`,
  ];
  return { faults: faults.filter((fault) => fault !== false), isCommitted: failure === null };
}
