/**
 * `npm run check`: runs the checks of format, lint, types and architecture side by side,
 * and prints the output of each check when it has ended.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';

const ROOT = join(import.meta.dirname, '..');

const { scripts } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { scripts: Record<string, string> };
const { lint, types, architecture } = scripts;
const CHECKS = { format: 'oxfmt --check', lint: lint!, types: types!, architecture: architecture! };
// The linter and tsc are Go programs, and each gets half of the cores. More threads would cost CPU
// time, because each thread of the linter works out the same types again.
const env = { GOMAXPROCS: String(Math.ceil(availableParallelism() / 2)), ...process.env };

async function passes([check, command]: readonly [string, string]): Promise<boolean> {
  const child = spawn(command, { cwd: ROOT, env, shell: true, stdio: ['ignore', 'pipe', 'pipe'] });
  const output: Buffer[] = [];
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk: Buffer) => output.push(chunk));
  await once(child, 'close');
  const hasPassed = child.exitCode === 0;
  console.log(`${check}: ${hasPassed ? 'passed' : 'FAILED'}\n${Buffer.concat(output).toString()}`);
  return hasPassed;
}

const results = await Promise.all(Object.entries(CHECKS).map(passes));
if (results.includes(false)) process.exitCode = 1;
