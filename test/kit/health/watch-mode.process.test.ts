/** Tests the shutdown of a program that `node --watch` runs. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';

import { cleanEnvironment } from '../../support/cli.ts';
import { suiteDirectory } from '../../support/temporary-directory.ts';

const directory = suiteDirectory();
const DRAIN = new URL('../../../src/kit/health/request-drain.ts', import.meta.url).href;
/** Prints the time for which a shutdown waits. */
const PROGRAM = `
import { drainRequests } from '${DRAIN}';
await drainRequests({ after: (ms) => console.log('delay', ms) ?? process.exit() }, 5000, undefined);
`;

test.for([
  { flags: ['--watch'], delayMs: 0 },
  { flags: [], delayMs: 5000 },
])('with the flags $flags, a shutdown waits $delayMs ms for load balancers', async ({ flags, delayMs }) => {
  const file = path.join(directory, `${delayMs}.mjs`);
  writeFileSync(file, PROGRAM);
  const env = { ...cleanEnvironment({}), WATCH_REPORT_DEPENDENCIES: undefined };
  const child = spawn(process.execPath, [...flags, file], { env, stdio: ['ignore', 'pipe', 'inherit'] });
  const exited = once(child, 'exit');
  const [output] = (await once(child.stdout, 'data')) as [Buffer];
  child.kill();
  await exited;
  expect(String(output)).toContain(`delay ${delayMs}\n`);
});
