/**
 * Process that appends entries one after the other until it is killed, and prints the index of each
 * acknowledged one: `node writer.ts DIRECTORY small|large`. If the store is poisoned, it reports
 * that, and the result of each further commit.
 */
import { writeSync } from 'node:fs';
import { openLevelStore } from '../../src/storage/leveldb/level-store.ts';

const [directory, size] = process.argv.slice(2) as [string, string];
const store = await openLevelStore({ directory });
const { log } = store;
const data = new Uint8Array(size === 'large' ? 40_000 : 100).fill(7);

function next(): void {
  const index = log.lastIndex() + 1;
  log.append([{ index, term: 1, kind: 'command', data }]);
  store.commit(true, (error) => {
    if (error === null) {
      writeSync(1, `${index}\n`);
      setImmediate(next);
    } else {
      writeSync(1, `poisoned ${(error as Error & { code: string }).code}\n`);
      // Continues to retry, like a careless caller.
      setInterval(() => {
        store.commit(true, (again) => writeSync(1, again === null ? 'accepted\n' : 'refused\n'));
      }, 20);
    }
  });
}
next();
