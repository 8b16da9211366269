import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { pathToFileURL } from 'node:url';
import { join } from 'node:path';
import { expect, it, vi } from 'vitest';
import { Program } from '../../bench/program.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const SANDBOX = pathToFileURL(join(import.meta.dirname, '..', '..', 'bench', 'process-sandbox.ts')).href;

function lives(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
}

/** Returns a run that has started a server, which would run for an hour. */
async function run(ending: string): Promise<{ pid: number; folder: string; child: ReturnType<typeof spawn> }> {
  const source = `
    import { ProcessSandbox } from ${JSON.stringify(SANDBOX)};
    const sandbox = new ProcessSandbox();
    const { pid } = sandbox.start(process.execPath, ['-e', 'setTimeout(() => {}, 3600000)']);
    console.log(JSON.stringify({ pid, folder: sandbox.folder }));
    setTimeout(() => {}, 3600000);
    ${ending}`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', source], { stdio: ['ignore', 'pipe', 'ignore'] });
  const line = await new Promise<string>((resolve) => {
    child.stdout.once('data', (chunk: Buffer) => resolve(chunk.toString()));
  });
  return { ...(JSON.parse(line) as { pid: number; folder: string }), child };
}

it.concurrent.each([
  ['its end', 'setTimeout(() => process.exit(0), 50);', null],
  ['an error', "setTimeout(() => { throw new Error('x'); }, 50);", null],
  ['SIGINT', '', 'SIGINT'],
  ['SIGTERM', '', 'SIGTERM'],
  ['SIGKILL', '', 'SIGKILL'],
] as const)(
  'a run leaves nothing behind after %s',
  async (_name, ending, signal) => {
    const { pid, folder, child } = await run(ending);
    if (signal !== null) child.kill(signal);
    await vi.waitFor(
      () => {
        expect(lives(pid)).toBe(false);
        expect(existsSync(folder)).toBe(false);
      },
      { timeout: 20_000, interval: 20 },
    );
  },
  30_000,
);

const start = (...command: string[]): Program =>
  new Program(command, join(testDirectory(), 'log'), { hasPipes: true }).start();

it('a program answers each line, and its last lines are read after its end', async () => {
  const program = start(process.execPath, '-e', 'process.stdin.pipe(process.stdout)');
  program.writeLine('a');
  expect(await program.readLine()).toBe('a');
  program.writeLine('b\nc');
  program.endInput();
  await program.exited;
  const lines: string[] = [];
  expect(await program.output((line) => lines.push(line))).toBe('b\nc\n');
  expect(lines).toEqual(['b', 'c']);
  expect(() => program.writeLine('d')).toThrow('ended with 0');
});

it('a failed program is reported with its exit code and its standard error', async () => {
  const program = start(process.execPath, '-e', 'console.error("no disk"); process.exitCode = 3');
  await expect(program.output()).rejects.toThrow('ended with 3: no disk');
});

it('a missing program is reported by its name', async () => {
  await expect(start('kvorum-no-such-program').output()).rejects.toThrow('kvorum-no-such-program ENOENT');
});
