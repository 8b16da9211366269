/** One member of a cluster as a process: `kvorum start`, or another program in its place. */
import type { ChildProcess } from 'node:child_process';

import { COMMAND_FILE } from '../package-files.ts';
import { until } from '../until.ts';
import { LabProcess } from './lab-process.ts';

/** Ends a wait without an end. On a busy machine, a process may load its modules for half of it. */
const READY_TIMEOUT_MS = 60_000;
const STOP_TIMEOUT_MS = 15_000;

export interface ReadyLine {
  readonly url: string;
  readonly address: string;
  readonly pid: number;
  readonly clusterId: string;
}

/** A server that runs instead of `kvorum start`, such as etcd or an embedded node. */
export interface NodeProgram {
  /** Words before the `args` of the node. */
  readonly command: readonly string[];
  /** Returns whether the server is ready. An error counts as false. */
  isReady(): Promise<boolean>;
  /** Runs it in a session of its own, to which Linux gives its own share of the processor. */
  readonly hasOwnGroup?: boolean;
}

export interface NodeSpec {
  readonly name: string;
  readonly dataDir: string;
  /** File for the standard error of all starts. */
  readonly logFile: string;
  /** HOST:PORT of its HTTP API. */
  readonly http: string;
  /** HOST:PORT at which the other nodes reach it. */
  readonly peerAddress?: string | undefined;
  /** All arguments of `kvorum start`; see `startArguments`. */
  readonly args: readonly string[];
  readonly env?: Readonly<Record<string, string>> | undefined;
  /**
   * Command prefix such as `nice`. It must become the node by exec, so that signals reach the node.
   */
  readonly wrap?: readonly string[] | undefined;
  /** File of the command line. Default: that of this package. */
  readonly entry?: string | undefined;
  readonly program?: NodeProgram | undefined;
}

/** Options of every node under test. */
export function startArguments(spec: {
  readonly name: string;
  readonly dataDir: string;
  readonly http: string;
  /** Value of `--initial-cluster`. */
  readonly members: string;
  readonly secretFile: string;
}): string[] {
  return [
    ['--name', spec.name, '--data-dir', spec.dataDir],
    ['--initial-cluster', spec.members, '--secret-file', spec.secretFile],
    ['--http', spec.http],
    ['--log-format', 'json', '--output', 'json', '--stop-on-stdin-end'],
  ].flat();
}

export class NodeProcess extends LabProcess {
  readonly dataDir: string;
  readonly url: string;
  /** HOST:PORT at which the other nodes reach it; empty if the spec has none. */
  readonly peerAddress: string;
  /** All arguments of `kvorum start` for the next starts. */
  args: readonly string[];
  /** File of the command line for the next starts, of this version or of another. */
  entry: string;
  /** Command prefix of the next starts. */
  wrap: readonly string[];
  readonly #program: NodeProgram | undefined;
  #child: ChildProcess | null = null;
  #ready: Promise<ReadyLine> | null = null;

  constructor(spec: NodeSpec) {
    super(spec.name, spec.logFile);
    this.dataDir = spec.dataDir;
    this.url = `http://${spec.http}`;
    this.peerAddress = spec.peerAddress ?? '';
    this.args = spec.args;
    this.entry = spec.entry ?? COMMAND_FILE;
    this.wrap = spec.wrap ?? [];
    this.#program = spec.program;
    Object.assign(this.env, spec.env);
  }

  /** Starts the process; `ready()` resolves when it serves. */
  start(moreArgs: readonly string[] = []): void {
    const program = this.#program;
    const words = program?.command ?? [process.execPath, this.entry, 'start'];
    const command = [...this.wrap, ...words, ...this.args, ...moreArgs];
    const child = this.launch({ command, hasPipes: program === undefined, hasOwnGroup: program?.hasOwnGroup ?? false });
    this.#child = child;
    this.#ready = new Promise((resolve, reject) => {
      let text = '';
      child.stdout?.on('data', (chunk: Buffer) => {
        text += chunk.toString();
        const end = text.indexOf('\n');
        if (end >= 0) resolve(JSON.parse(text.slice(0, end)) as ReadyLine);
      });
      void this.exited.then(({ code, signal }) => {
        reject(new Error(`${this.name} ended (${code ?? signal}) before it was ready\n${this.logTail()}`));
      });
    });
    this.#ready.catch(() => undefined);
  }

  /** Resolves when the node reports that it knows a leader and has caught up. */
  async ready(timeoutMs: number = READY_TIMEOUT_MS): Promise<ReadyLine> {
    const [line, program] = [this.#ready, this.#program];
    if (line === null) throw new Error(`${this.name} was not started`);
    if (program !== undefined) {
      const explain = (): string => this.logTail();
      await until(async () => !this.alive || (await program.isReady()), { what: this.name, timeoutMs, explain });
      // Such a program writes no line, so `line` only tells of its end.
      return this.alive ? { url: this.url, address: this.peerAddress, pid: this.pid, clusterId: '' } : await line;
    }
    const { promise: late, reject } = Promise.withResolvers<never>();
    const timer = setTimeout(() => {
      reject(new Error(`${this.name} was not ready within ${timeoutMs} ms\n${this.logTail()}`));
    }, timeoutMs);
    try {
      return await Promise.race([line, late]);
    } finally {
      clearTimeout(timer);
    }
  }

  async restart(moreArgs: readonly string[] = []): Promise<void> {
    this.start(moreArgs);
    await this.ready();
  }

  /** Stops the node gracefully, and kills it if that fails. */
  async stop(): Promise<void> {
    if (!this.alive) return;
    if (process.platform !== 'win32') this.resume();
    // Windows has no signal for a graceful stop, so Kvorum gets the end of its input.
    if (this.#program === undefined) this.#child?.stdin?.end();
    else void this.kill('SIGTERM');
    const timer = setTimeout(() => void this.kill(), STOP_TIMEOUT_MS);
    await this.exited;
    clearTimeout(timer);
  }

  /** Kills the node for good: at the end of a test the leadership need not be transferred. */
  async destroy(): Promise<void> {
    await this.kill();
  }
}
