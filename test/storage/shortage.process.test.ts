/** A store in a process that has used up its file descriptors. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, test } from 'vitest';
import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';

async function starved(scenario: string): Promise<unknown> {
  const directory = testDirectory();
  const command = [process.execPath, join(import.meta.dirname, 'starved-store.ts'), directory, scenario];
  const { stdout } = await promisify(execFile)('sh', ['-c', 'ulimit -n 256 && exec "$@"', 'sh', ...command]);
  return JSON.parse(stdout);
}

describe('without a free descriptor', { ...needs('posix'), timeout: 60_000 }, () => {
  test.each([
    ['a log file', /log\/.*\.log/],
    ['a value file', /\.val/],
    ['the directory of a value file', /db'/],
    ['a write-ahead file of LevelDB', /db\/\d+\.log/],
  ])('a write that must open %s waits, says so, and loses nothing', async (scenario, file) => {
    expect(await starved(scenario)).toEqual({
      lost: 0,
      lines: [expect.stringMatching(file), expect.stringContaining('a write continued')],
    });
  });

  test('value files and old log files are still read', async () => {
    expect(await starved('reads')).toEqual({ lengths: [2 ** 20, 2 ** 20], lines: [] });
  });

  test('a table of LevelDB is read with the spare descriptor, and is never called corrupt', async () => {
    expect(await starved('tables')).toEqual({ found: ['ERR_OVERLOADED', 'ERR_OVERLOADED', true], lines: [] });
  });
});
