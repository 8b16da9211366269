/** Processes of the shop, which can be killed, paused and cut off. */
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { closeSync, openSync, readFileSync } from 'node:fs';

import { throttle } from './cpu-limit.ts';
import type { Link } from './proxy.ts';
import type { SignalMessage } from './signal-messages.ts';

export type ProcessState = 'running' | 'starting' | 'paused' | 'cut off' | 'down';

export interface ProcessOptions {
  readonly name: string;
  readonly file: string;
  readonly args?: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  /** File for its output. */
  readonly log: string;
  /** HOST:PORT where an instance serves requests. */
  readonly address?: string;
  /** Connections to the cluster. Empty: the process cannot be cut off. */
  readonly links?: readonly Link[];
  /** The process gets a tenth of a core. Only on Linux. */
  readonly isThrottled?: boolean;
}

/** Pause before a killed process starts again, as a supervisor would. */
const RESTART_MS = 500;
/** Long, because nine processes start at the same time, and the machine may be busy. */
const START_TIMEOUT_MS = 180_000;

const HAS_SIGNALS = process.platform !== 'win32';
const NODE_FLAGS = HAS_SIGNALS ? [] : ['--import', new URL('signal-messages.ts', import.meta.url).href];

const children = new Set<ChildProcess>();
process.on('exit', () => {
  for (const child of children) child.kill('SIGKILL');
});

export class ShopProcess {
  /** Arguments for its next start. */
  args: readonly string[];
  readonly name: string;
  readonly address: string | null;
  readonly #options: ProcessOptions;
  #child: ChildProcess | null = null;
  #state: ProcessState = 'down';
  #isWanted = false;
  #healthUrl: string | null = null;
  /** Variables of the deployed version. */
  #env: Readonly<Record<string, string>> = {};

  constructor(options: ProcessOptions) {
    this.name = options.name;
    this.args = options.args ?? [];
    this.address = options.address ?? null;
    this.#options = options;
  }

  get state(): ProcessState {
    return this.#state;
  }

  /** Resolves when the process reports that it has started. */
  async start(): Promise<void> {
    this.#isWanted = true;
    this.#state = 'starting';
    const { file, env, log } = this.#options;
    const output = openSync(log, 'a');
    const child = spawn(process.execPath, [...NODE_FLAGS, file, ...this.args], {
      env: { ...process.env, ...env, ...this.#env },
      // The end of the pipe stops a node, and the end of the channel an instance: no process stays.
      stdio: ['pipe', 'pipe', output, 'ipc'],
      // Ctrl-C reaches only the shop, which stops the instances before the nodes that they need.
      detached: true,
      windowsHide: true,
    });
    closeSync(output);
    this.#child = child;
    children.add(child);
    if (this.#options.isThrottled === true) throttle(child);
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const timer = setTimeout(() => reject(new Error(`${this.name} has not started: see ${log}`)), START_TIMEOUT_MS);
    // Also after the timeout: on a busy machine, a process may need longer.
    const ready = (): void => {
      if (this.#child === child && this.#state === 'starting') this.#state = 'running';
      resolve();
    };
    // A node prints a line when it is ready, and an instance sends the URL of its health server.
    child.stdout?.once('data', ready);
    child.once('message', (url) => {
      this.#healthUrl = url as string;
      ready();
    });
    child.once('exit', () => {
      children.delete(child);
      this.#state = 'down';
      resolve();
      if (this.#isWanted) setTimeout(() => void this.#restart(), RESTART_MS).unref();
    });
    await promise.finally(() => clearTimeout(timer));
  }

  /** Kills the process. It starts again by itself. */
  kill(): void {
    this.#child?.kill('SIGKILL');
  }

  /** Lets an instance close its service. Its HTTP server goes on. */
  stopWork(): void {
    if (this.#child !== null) sendSignal(this.#child, 'SIGUSR2');
  }

  /** Stops the process for a while, as a long garbage collection or a full host does. */
  async pause(ms: number): Promise<void> {
    const child = this.#child;
    if (this.#state !== 'running' || child === null) return;
    if (HAS_SIGNALS) child.kill('SIGSTOP');
    else sendMessage(child, { pauseMs: ms });
    this.#state = 'paused';
    await new Promise((resolve) => setTimeout(resolve, ms));
    if (HAS_SIGNALS) child.kill('SIGCONT');
    if (this.#child === child && this.#state === 'paused') this.#state = 'running';
  }

  /** URL of the health server of an instance. Null before its start, and for a node. */
  get healthUrl(): string | null {
    return this.#healthUrl;
  }

  get canBeCutOff(): boolean {
    return (this.#options.links ?? []).length > 0;
  }

  /** Name, and the end of the log. */
  get report(): string {
    return `${this.name} (${readFileSync(this.#options.log, 'utf8').trimEnd().slice(-500)})`;
  }

  /** Lines of the log, of all its starts. */
  get output(): readonly string[] {
    return readFileSync(this.#options.log, 'utf8').split('\n');
  }

  /** Null while no process runs. */
  get pid(): number | null {
    return this.#child?.pid ?? null;
  }

  /** Cuts the connections of the process to the cluster for a while. */
  async cutOff(ms: number): Promise<void> {
    const { links = [] } = this.#options;
    if (this.#state !== 'running' || links.length === 0) return;
    for (const link of links) link.cut();
    this.#state = 'cut off';
    await new Promise((resolve) => setTimeout(resolve, ms));
    for (const link of links) link.heal();
    if (this.#state === 'cut off') this.#state = 'running';
  }

  /** Replaces the process by a new version, which reads the variables. */
  async deploy(env: Readonly<Record<string, string>>): Promise<void> {
    await this.stop();
    this.#env = env;
    await this.start();
  }

  /** Ends the process for good, or until `start`. */
  async stop(signal: 'SIGTERM' | 'SIGKILL' = 'SIGTERM'): Promise<void> {
    this.#isWanted = false;
    const child = this.#child;
    if (child === null || child.exitCode !== null || child.signalCode !== null) return;
    const ended = new Promise((resolve) => child.once('exit', resolve));
    if (HAS_SIGNALS) child.kill('SIGCONT');
    sendSignal(child, signal);
    await ended;
  }

  async #restart(): Promise<void> {
    if (!this.#isWanted || this.#state !== 'down') return;
    try {
      await this.start();
    } catch (error) {
      // The process still runs, and may need longer.
      console.error((error as Error).message);
    }
  }
}

function sendSignal(child: ChildProcess, signal: 'SIGTERM' | 'SIGUSR2' | 'SIGKILL'): void {
  if (HAS_SIGNALS || signal === 'SIGKILL') child.kill(signal);
  else sendMessage(child, { signal });
}

function sendMessage(child: ChildProcess, message: SignalMessage): void {
  // Sending fails only if the process has ended, and then a signal has no effect either.
  child.send(message, () => undefined);
}
