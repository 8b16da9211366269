import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, test } from 'vitest';

import { freePorts } from './ports.ts';

test('ports on which no server listens yet are given to no other caller or process', async () => {
  const [first, second] = await Promise.all([freePorts(300), freePorts(300)]);
  const program = `const { freePorts } = await import(${JSON.stringify(import.meta.resolve('./ports.ts'))});
    console.log(JSON.stringify(await freePorts(1500)));`;
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', program]);

  expect(new Set([...first, ...second, ...(JSON.parse(stdout) as number[])]).size).toBe(2100);
});
