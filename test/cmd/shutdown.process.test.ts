/** Tests the effect of signals before, during and after a start. */
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';

import { cleanEnvironment } from '../support/cli.ts';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 40_000 });

const SHUTDOWN = path.join(import.meta.dirname, '../../cmd/process/shutdown.ts');

/**
 * Prints the calls of its handlers, and stops when it is forced. Its clock stands still, and
 * SIGUSR2 moves it by a second.
 */
const PROGRAM = `
  let now = 0;
  performance.now = () => now;
  process.on('SIGUSR2', () => console.log('clock ' + (now += 1000)));
  const { listenForStop, askWhenStdinEnds } = await import(${JSON.stringify(SHUTDOWN)});
  const ask = listenForStop({
    stop: (reason) => console.log('stop ' + reason),
    force: (reason) => { console.log('force ' + reason); process.exit(1); },
    ignore: (signal) => console.log('ignore ' + signal),
  });
  askWhenStdinEnds(ask);
  // After the listeners that are tested: when this is said, they have been called.
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => console.log('heard ' + signal));
  setInterval(() => undefined, 1000);
  console.log('up');
`;

class Program {
  readonly child: ChildProcess;
  readonly exited: Promise<unknown[]>;
  #text = '';
  #waiting: () => void = () => undefined;

  /** `setup` runs first. */
  constructor(setup = '') {
    this.child = spawn(process.execPath, ['--input-type=module', '-e', setup + PROGRAM], {
      env: cleanEnvironment(),
      stdio: ['pipe', 'pipe', 'ignore'],
    });
    // All output has been read.
    this.exited = once(this.child, 'close');
    this.child.stdout?.on('data', (chunk: Buffer) => {
      this.#text += chunk.toString();
      this.#waiting();
    });
    onTestFinished(() => void this.child.kill('SIGKILL'));
  }

  get #lines(): string[] {
    return this.#text.trimEnd().split('\n');
  }

  get decisions(): string[] {
    return this.#lines.filter((line) => !/^(?:heard|clock) /u.test(line));
  }

  /** Waits until the line was printed `times` times. */
  async said(line: string, times = 1): Promise<void> {
    while (this.#lines.filter((each) => each === line).length < times) {
      await new Promise<void>((resolve) => {
        this.#waiting = resolve;
      });
    }
  }
}

test('a second signal within a second is the same request, a later one means now', async () => {
  const program = new Program();
  await program.said('up');
  program.child.kill('SIGINT');
  await program.said('stop SIGINT');
  program.child.kill('SIGTERM');
  await program.said('heard SIGTERM');
  program.child.kill('SIGINT');
  await program.said('heard SIGINT', 2);
  program.child.kill('SIGUSR2');
  await program.said('clock 1000');
  expect(program.decisions).toEqual(['up', 'stop SIGINT']);
  program.child.kill('SIGINT');
  expect(await program.exited).toEqual([1, null]);
  expect(program.decisions).toEqual(['up', 'stop SIGINT', 'force SIGINT']);
});

test('SIGHUP without a terminal is ignored', async () => {
  const program = new Program();
  await program.said('up');
  program.child.kill('SIGHUP');
  await program.said('ignore SIGHUP');
  program.child.kill('SIGTERM');
  await program.said('heard SIGTERM');
  expect(program.decisions).toEqual(['up', 'ignore SIGHUP', 'stop SIGTERM']);
});

test('SIGHUP with a terminal asks as SIGTERM does, and never forces', async () => {
  const program = new Program("(await import('node:tty')).default.isatty = () => true;");
  await program.said('up');
  program.child.kill('SIGHUP');
  await program.said('stop SIGHUP');
  program.child.kill('SIGUSR2');
  await program.said('clock 1000');
  program.child.kill('SIGHUP');
  program.child.kill('SIGTERM');
  await program.said('heard SIGTERM');
  expect(program.decisions).toEqual(['up', 'stop SIGHUP']);
});

test('the end of standard input asks as well, and never forces', async () => {
  const program = new Program();
  await program.said('up');
  program.child.stdin?.end();
  await program.said('stop end of standard input');
  program.child.kill('SIGTERM');
  await program.said('heard SIGTERM');
  expect(program.decisions).toEqual(['up', 'stop end of standard input']);
});
