/**
 * ProcessSandbox has the temporary folder of a run, and starts its programs and clusters. The lab
 * removes all of them when this process ends, however it ends.
 */
import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { removeAfterDeath } from '../src/lab/processes/after-death.ts';
import { NodeProcess } from '../src/lab/processes/node-process.ts';
import { PortPool } from '../src/lab/processes/ports.ts';
import { ProcessCluster } from '../src/lab/processes/process-cluster.ts';
import { loopback } from './members.ts';
import { Program } from './program.ts';

export class ProcessSandbox {
  readonly folder: string;
  readonly #programs: Program[] = [];

  constructor(parent: string = tmpdir()) {
    this.folder = mkdtempSync(join(parent, 'kvorum-bench-'));
    removeAfterDeath(this.folder);
  }

  /** Returns a cluster without members. */
  cluster(name: string): ProcessCluster {
    return new ProcessCluster({ prefix: join(this.folder, `${name}-`), makeNode: (spec) => new NodeProcess(spec) });
  }

  /** Starts a server, whose output goes to a file. */
  start(command: string, args: readonly string[]): Program {
    return this.#start([command, ...args], false);
  }

  /** Starts a program that is steered through its standard input, and answers in lines. */
  converse(command: string, args: readonly string[]): Program {
    return this.#start([command, ...args], true);
  }

  /** Runs a program to its end: see `Program.output`. */
  async run(command: string, args: readonly string[], onLine?: (line: string) => void): Promise<string> {
    return await this.converse(command, args).output(onLine);
  }

  /** Sends SIGKILL to all programs, but not to members. Resolves when they have ended. */
  async killPrograms(): Promise<void> {
    await Promise.all(this.#programs.map((program) => program.kill()));
  }

  #start(command: readonly string[], hasPipes: boolean): Program {
    const program = new Program(command, join(this.folder, `log-${this.#programs.length + 1}`), { hasPipes });
    this.#programs.push(program);
    return program.start();
  }
}

const PORTS = new PortPool();

/** Returns loopback addresses that no other call returns, in this process or in another. */
export async function freeAddresses(count: number): Promise<string[]> {
  return loopback(await PORTS.take(count));
}

/** Calls `ask` until its answer is not null. Rejects after `timeoutMs`, or if `ask` throws. */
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
