/**
 * Owns the processes and the temporary folder of a run, and removes them at its end: after success,
 * an error or a signal. A second process waits for the end of a pipe, and cleans up after SIGKILL.
 */
import { spawn, type ChildProcess } from 'node:child_process';
import { closeSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';

/**
 * Script that waits for the end of standard input, kills the remaining processes, and cleans up.
 */
const REAPER = `
cat > /dev/null
for file in "$1"/pids/*; do [ -e "$file" ] && kill -9 "\${file##*/}" 2> /dev/null; done
rm -rf "$1"
`;

export interface ServerProcess {
  readonly pid: number;
  readonly alive: boolean;
  /** Sends SIGKILL. Resolves when the process has ended. */
  kill(): Promise<void>;
  /** Returns the end of its standard output and standard error. */
  lastWords(): string;
}

/** Program that is steered through its standard input, and answers in lines. */
export interface Dialogue {
  /** Throws if the program has ended. */
  writeLine(line: string): void;
  endInput(): void;
  /** Rejects if the program ends without a further line. */
  readLine(): Promise<string>;
}

export class ProcessSandbox {
  readonly folder: string;
  /** Running processes, each with the promise of its end. */
  readonly #children = new Map<ChildProcess, Promise<void>>();
  #logs = 0;

  constructor(parent: string = tmpdir()) {
    this.folder = mkdtempSync(join(parent, 'kvorum-bench-'));
    mkdirSync(join(this.folder, 'pids'));
    // In its own process group, so that Ctrl-C does not end it before it has cleaned up.
    const reaper = spawn('sh', ['-c', REAPER, 'sh', this.folder], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
    });
    reaper.unref();
    (reaper.stdin as unknown as { unref(): void }).unref();
    process.on('exit', () => this.#clear());
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
      // The exit event cleans up.
      process.on(signal, () => process.exit(signal === 'SIGINT' ? 130 : 143));
    }
  }

  /** Starts a server, whose output goes to a file. */
  start(command: string, args: readonly string[], env?: NodeJS.ProcessEnv): ServerProcess {
    const log = join(this.folder, `log-${++this.#logs}`);
    const out = openSync(log, 'w');
    const child = spawn(command, args, { stdio: ['ignore', out, out], detached: true, env: env ?? process.env });
    closeSync(out);
    const gone = this.#own(child);
    if (child.pid === undefined) throw new Error(`${command} cannot be started`);
    return {
      pid: child.pid,
      get alive() {
        return child.exitCode === null && child.signalCode === null;
      },
      kill: async () => {
        child.kill('SIGKILL');
        await gone;
      },
      lastWords: () => readFileSync(log, 'utf8').slice(-2000),
    };
  }

  /**
   * Runs a program to its end. Resolves with its standard output, rejects if it fails. Calls `line`
   * for each line at once.
   */
  async run(command: string, args: readonly string[], line: (text: string) => void = () => undefined): Promise<string> {
    const child = spawn(command, args, { stdio: ['ignore', 'pipe', 'pipe'], detached: true });
    const gone = this.#own(child);
    let output = '';
    let errors = '';
    let seen = 0;
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      output += text;
      for (let end = output.indexOf('\n', seen); end >= 0; end = output.indexOf('\n', seen)) {
        line(output.slice(seen, end));
        seen = end + 1;
      }
    });
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      errors = (errors + text).slice(-2000);
    });
    await gone;
    if (child.exitCode !== 0) {
      throw new Error(`${command} ended with ${child.exitCode ?? child.signalCode ?? 'an error'}: ${errors}`);
    }
    return output;
  }

  converse(command: string, args: readonly string[]): Dialogue {
    const child = spawn(command, args, { detached: true });
    const gone = this.#own(child);
    const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    let errors = '';
    const record = (text: string): void => void (errors = (errors + text).slice(-2000));
    child.stderr.setEncoding('utf8').on('data', record);
    child.stdin.on('error', ({ message }) => record(message));
    const ended = (): Error => new Error(`${command} ended with ${child.exitCode ?? child.signalCode}: ${errors}`);
    return {
      writeLine: (line) => {
        if (!this.#children.has(child)) throw ended();
        child.stdin.write(`${line}\n`);
      },
      endInput: () => void child.stdin.end(),
      readLine: async () => {
        const line = await lines.next();
        if (line.done !== true) return line.value;
        await gone;
        throw ended();
      },
    };
  }

  /** Sends SIGKILL to all processes. Resolves when they have ended. */
  async killAll(): Promise<void> {
    for (const child of this.#children.keys()) child.kill('SIGKILL');
    await Promise.all(this.#children.values());
  }

  #own(child: ChildProcess): Promise<void> {
    const { pid } = child;
    const file = pid === undefined ? null : join(this.folder, 'pids', String(pid));
    if (file !== null) writeFileSync(file, '');
    const gone = new Promise<void>((resolve) => {
      const ended = (): void => {
        this.#children.delete(child);
        if (file !== null) rmSync(file, { force: true });
        resolve();
      };
      // `close` comes after all output was read. A program that cannot be started emits only
      // `error`.
      child.once('close', ended).once('error', ended);
    });
    this.#children.set(child, gone);
    return gone;
  }

  #clear(): void {
    for (const child of this.#children.keys()) child.kill('SIGKILL');
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 5 });
  }
}

const PORTS = { first: 25_000, count: 7000 };

/**
 * Returns loopback addresses with ports that are free now. They are below the ports of outgoing
 * connections, which could take the port of a node while it is down.
 */
export async function freeAddresses(count: number): Promise<string[]> {
  const addresses = new Set<string>();
  for (let tries = 0; addresses.size < count; tries++) {
    if (tries > 100 + count) throw new Error('no free ports');
    const port = PORTS.first + Math.floor(Math.random() * PORTS.count);
    if (await isFree(port)) addresses.add(`127.0.0.1:${port}`);
  }
  return [...addresses];
}

async function isFree(port: number): Promise<boolean> {
  const server = createServer();
  return await new Promise((resolve) => {
    server.once('error', () => resolve(false));
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)));
  });
}

/** Calls `ask` until its answer is not null. Rejects after `timeoutMs`. */
export async function until<T>(
  what: string,
  timeoutMs: number,
  ask: () => Promise<T | null>,
  intervalMs = 10,
): Promise<T> {
  const end = performance.now() + timeoutMs;
  for (;;) {
    const answer = await ask();
    if (answer !== null) return answer;
    if (performance.now() > end) throw new Error(`${what}: not within ${timeoutMs / 1000} s`);
    await new Promise((resolve) => setTimeout(resolve, intervalMs));
  }
}
