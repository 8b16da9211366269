/**
 * Runs the `console` blocks of a page on real nodes, and compares the output with the page. With
 * `KVORUM_TEST_RECORD=1`, it writes the output into the page instead.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { onTestFinished } from 'vitest';

import { cleanEnvironment } from '../support/cli.ts';
import { until } from '../../src/lab/until.ts';
import { ExampleCluster } from './example-cluster.ts';
import { readPage, ROOT } from '../support/pages.ts';

const IS_RECORDING = process.env['KVORUM_TEST_RECORD'] === '1';
const BLOCK = /(?<=^```console\n).*?(?=^```$)/gmsu;
/** Tokens, ids and times: later commands of the page may repeat them. */
const LONG_NUMBER = /\b\d{12,}\b/gu;
/** Parts of any output that differ from run to run. */
const VARYING = [LONG_NUMBER, /\d{4}-\d\d-\d\dT[\d:.]+Z/gu];

/** Surroundings of a command that the page leaves out. */
export interface Stage {
  /** Matches the command. The stage applies to the first such command after the previous stage. */
  readonly command: RegExp;
  /** Prepares the cluster. */
  readonly before?: () => Promise<void>;
  /** Works beside a command that runs until Ctrl-C, which follows when this function ends. */
  readonly during?: (printed: (text: RegExp) => Promise<void>) => Promise<void>;
  /** The command shows a state that comes by itself. It is repeated until its output has this. */
  readonly awaits?: RegExp;
  /** Further parts of the output that differ from run to run. */
  readonly varies?: RegExp;
}

export interface Difference {
  readonly command: string;
  readonly documented: string;
  readonly output: string;
}

export const ADVICE = 'if the new output is right, run this test with KVORUM_TEST_RECORD=1';

interface Job {
  readonly output: () => string;
  readonly ended: Promise<unknown>;
  readonly end: (signal: NodeJS.Signals) => Promise<void>;
}

/** The shell of a reader who has started `kvorum local`. */
export class Terminal {
  /** Variables of the shell. */
  readonly environment = cleanEnvironment();
  /** Its directory is the working directory. */
  readonly cluster = new ExampleCluster();
  /** Address on the page → address of the test's own server. */
  readonly #servers = new Map<string, string>();
  /** Number on the page → the number that this run has got in its place. */
  readonly #numbers = new Map<string, string>();
  readonly #differences: Difference[] = [];
  #background: Job[] = [];

  /** The terminal and its cluster end with the test. */
  static async open(): Promise<Terminal> {
    const terminal = new Terminal();
    onTestFinished(async () => {
      await terminal.#endJobs('SIGKILL');
      await terminal.cluster.close();
    });
    await terminal.cluster.start();
    return terminal;
  }

  /** Lets `shown` on the page stand for a server of the test. Both are HOST:PORT. */
  alias(shown: string, address: string): void {
    this.#servers.set(shown, address);
  }

  /** Ends the commands that `&` has started. The end of a block does the same. */
  endJobs(): Promise<void> {
    return this.#endJobs('SIGTERM');
  }

  /** Runs all transcripts of a page in their order, and returns those with another output. */
  async follow(page: string, stages: readonly Stage[]): Promise<readonly Difference[]> {
    const remaining = [...stages];
    const recorded: string[] = [];
    for (const [block] of readPage(page).matchAll(BLOCK)) {
      let transcript = '';
      for (const exchange of block.split(/^\$ /mu).slice(1)) {
        const [command = '', ...lines] = exchange.trimEnd().split('\n');
        const stage = remaining[0]?.command.test(command) === true ? remaining.shift()! : { command: /^/u };
        transcript += await this.#exchange(command, lines.join('\n'), stage);
      }
      recorded.push(transcript);
      await this.endJobs();
    }
    if (remaining[0] !== undefined) throw new Error(`${page} has no command like ${String(remaining[0].command)}`);
    if (IS_RECORDING)
      writeFileSync(
        path.join(ROOT, page),
        readPage(page).replaceAll(BLOCK, () => recorded.shift()!),
      );
    return this.#differences;
  }

  /** Returns the command and its output, as the page would show them. */
  async #exchange(shown: string, documented: string, stage: Stage): Promise<string> {
    const command = shown.replaceAll(LONG_NUMBER, (number) => this.#numbers.get(number) ?? number);
    await stage.before?.();
    const shapeOf = (text: string): string =>
      [...VARYING, stage.varies ?? /(?!)/gu]
        .reduce((rest, varying) => rest.replaceAll(varying, '…'), text)
        // Columns are as wide as their values.
        .replaceAll(/ {2,}/gu, '  ');
    const { awaits } = stage;
    let output = await this.#run(command, stage);
    if (awaits !== undefined) {
      const isThere = (): boolean => awaits.test(output) && (IS_RECORDING || shapeOf(output) === shapeOf(documented));
      const repeat = async (): Promise<boolean> => isThere() || ((output = await this.#run(command, stage)), isThere());
      await until(repeat, {
        what: `the documented output of ${shown} (${ADVICE})`,
        pollMs: 500,
        explain: () => output,
      });
    }
    if (!IS_RECORDING && shapeOf(output) !== shapeOf(documented))
      this.#differences.push({ command, documented, output });
    const numbers = output.match(LONG_NUMBER) ?? [];
    for (const [at, number] of (documented.match(LONG_NUMBER) ?? []).entries()) {
      if (!this.#numbers.has(number)) this.#numbers.set(number, numbers[at] ?? number);
    }
    return `$ ${command}\n${output === '' ? '' : `${output}\n`}`;
  }

  async #run(command: string, { during }: Stage): Promise<string> {
    const addresses = new Map(this.#servers);
    for (const [at, { url, address }] of this.cluster.nodes.entries()) {
      addresses.set(`127.0.0.1:${7101 + at}`, new URL(url!).host).set(`127.0.0.1:${7201 + at}`, address);
    }
    const local = command.replaceAll(/(?<=http:\/\/)[^/ ']+|127\.0\.0\.1:\d+/gu, (shown) => {
      const address = addresses.get(shown);
      if (address === undefined) throw new Error(`${shown} is no server of this test: ${command}`);
      return address;
    });
    if (local.endsWith(' &')) {
      this.#background.push(this.#start(`exec ${local.slice(0, -2)}`));
      return '';
    }
    // curl shows its progress if its output is no terminal.
    const job = this.#start(local.replace(/^curl /u, 'curl -sS '));
    this.#background.push(job);
    if (during !== undefined) {
      await during(async (text) => {
        await until(() => text.test(job.output()), { what: `${command} prints ${String(text)}`, explain: job.output });
      });
      await job.end('SIGINT');
    }
    await job.ended;
    const shownAs = new Map(Array.from(addresses, ([shown, address]) => [address, shown]));
    return job
      .output()
      .replaceAll('\r', '')
      .replaceAll(/(127\.0\.0\.1:\d+)( {2})?/gu, (cell: string, address: string, gap?: string) =>
        // A shorter port must not shift the columns of a table.
        (shownAs.get(address) ?? address).padEnd(gap === undefined ? 0 : cell.length),
      )
      .trimEnd();
  }

  #start(line: string): Job {
    const child = spawn('sh', ['-c', `exec 2>&1; ${line}`], {
      cwd: this.cluster.directory,
      env: { ...this.environment, KVORUM_ENDPOINTS: this.cluster.first.url! },
      stdio: ['ignore', 'pipe', 'inherit'],
      detached: true,
    });
    let output = '';
    child.stdout.setEncoding('utf8').on('data', (text: string) => (output += text));
    const ended = once(child, 'close');
    const end = async (signal: NodeJS.Signals): Promise<void> => {
      if (child.exitCode === null && child.signalCode === null) process.kill(-child.pid!, signal);
      await ended;
    };
    return { output: () => output, ended, end };
  }

  async #endJobs(signal: NodeJS.Signals): Promise<void> {
    await Promise.all(this.#background.map(({ end }) => end(signal)));
    this.#background = [];
  }
}
