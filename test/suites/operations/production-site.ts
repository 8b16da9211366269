/**
 * Members that are set up and changed by the commands of the manual. Each machine of the pages is a
 * directory here, and 10.0.0.N is 127.0.0.N with free ports. Only the installation of the package
 * is left out. This class stands in for ssh and for systemd, whose unit it reads.
 */
import { execFile } from 'node:child_process';
import { copyFileSync, cpSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';

import { parseEnvFile } from '../../../cmd/parsing/env-file.ts';
import { ProcessCluster } from '../../../src/lab/processes/process-cluster.ts';
import { cleanEnvironment, ENTRY, kvorum, type Finished } from '../../support/cli.ts';
import { readPage } from '../../support/pages.ts';
import { NodeProcess } from '../../support/processes/node-process.ts';
import { PORTS } from '../../support/processes/ports.ts';

export const MACHINES = ['n1', 'n2', 'n3', 'n4', 'n5'] as const;
const DIRECTORIES = [
  'root',
  'etc/prometheus',
  'etc/orders',
  'etc/systemd/system',
  'var/lib/kvorum',
  'var/log/kvorum',
  'var/run/kvorum',
];

/** Programs of a machine that must not reach the real one. `systemctl` notes its calls. */
const STAND_INS = {
  kvorum: 'exec "$NODE" "$ENTRY" "$@"',
  id: 'echo 0',
  'systemd-sysusers': ':',
  systemctl: 'if [ "$1" = is-active ]; then test -e "$MACHINE/active"; else echo "$*" >> "$MACHINE/calls"; fi',
  // There are no users `kvorum` and `prometheus`.
  install: `for each; do
  shift
  if [ -n "$skip" ]; then skip=; elif [ "$each" = -o ] || [ "$each" = -g ]; then skip=1; else set -- "$@" "$each"; fi
done
exec /usr/bin/install "$@"`,
};

export interface ProductionOptions {
  /** Further options of all members. */
  readonly config?: Readonly<Record<string, string>>;
  /** Command prefixes by the name of the member. */
  readonly wraps?: Readonly<Record<string, readonly string[]>>;
}

/** Returns the code blocks below a heading of a page in docs/. */
export function blocksOf(page: string, heading: string): string[] {
  return blocksIn(readPage(`docs/${page}`), heading);
}

export function blocksIn(markdown: string, heading: string): string[] {
  const section = markdown.split(new RegExp(`^#+ ${heading}\\n`, 'mu'))[1];
  if (section === undefined) throw new Error(`the page has no heading "${heading}"`);
  const blocks = section.split(/^#{2,} /mu)[0]!.matchAll(/^( *)```\w*\n([^]*?)^ *```$/gmu);
  return Array.from(blocks, ([, indent, code]) => code!.replaceAll(new RegExp(`^${indent}`, 'gmu'), ''));
}

export class ProductionSite {
  /** The folder of the cluster, on the operator's machine. */
  readonly home: string;
  /** File of the command line for the next commands and first starts. */
  entry = ENTRY;
  /** Number of the command lines that the operator has typed. */
  commands = 0;
  readonly #directory: string;
  readonly #cluster: ProcessCluster;
  readonly #ports: readonly number[];
  readonly #options: ProductionOptions;

  /** Call `start` next, and `close` at the end. All files are in `directory`. */
  static async in(directory: string, options: ProductionOptions = {}): Promise<ProductionSite> {
    return new ProductionSite(directory, await PORTS.take(2 * MACHINES.length), options);
  }

  private constructor(directory: string, ports: readonly number[], options: ProductionOptions) {
    this.#directory = directory;
    this.#ports = ports;
    this.#options = options;
    this.home = this.fileOf('home', 'kvorum-cluster');
    for (const machine of ['home', 'bin']) mkdirSync(this.fileOf(machine, ''), { recursive: true });
    for (const machine of [...MACHINES, 'prometheus', 'orders']) {
      for (const each of DIRECTORIES) mkdirSync(this.fileOf(machine, each), { recursive: true, mode: 0o700 });
    }
    for (const [name, script] of Object.entries(STAND_INS)) {
      writeFileSync(this.fileOf('bin', name), `#!/bin/sh\n${script}\n`, { mode: 0o700 });
    }
    const prefix = path.join(directory, 'processes-');
    this.#cluster = new ProcessCluster({ makeNode: (spec) => new NodeProcess(spec), prefix, ports: PORTS });
  }

  /** In the order of their first starts. Their `url` is that of a plain port, which is off. */
  get members(): readonly NodeProcess[] {
    return this.#cluster.nodes;
  }

  member(name: string): NodeProcess {
    return this.#cluster.node(name);
  }

  /** HTTPS addresses of all machines, also of those without a member. */
  get urls(): string[] {
    return MACHINES.map((_, at) => this.localize(`https://10.0.0.${at + 1}:7143`));
  }

  /** Variables of the operator's shell. */
  variables: Record<string, string> = {};

  /** Variables of the service `orders`, as the page has them. */
  get serviceVariables(): Record<string, string> {
    return variablesIn(
      this.localize(blocksOf('operate/installing-a-cluster.md', 'Services')[1]!, 'orders').trim().split('\n'),
    );
  }

  /** `machine`: a member, `prometheus` or `orders`. `file`: such as `/etc/kvorum.json`. */
  fileOf(machine: string, file: string): string {
    return path.join(this.#directory, machine, file);
  }

  /** Replaces the addresses of the pages, and the paths of a machine if one is given. */
  localize(text: string, machine?: string): string {
    const local = text.replaceAll(
      /(=?)\b10\.0\.0\.([1-5])(?::(7143|7201))?/gu,
      (_, sign: string, host: string, port?: string) => {
        const [https, peer] = this.#ports.slice(2 * (Number(host) - 1));
        // The members of `kvorum init` need both ports.
        const ports = port === undefined ? (sign === '' ? [] : [peer, https]) : [port === '7143' ? https : peer];
        return [`${sign}127.0.0.${host}`, ...ports].join(':');
      },
    );
    if (/\b10\.0\.0\.\d/u.test(local.replaceAll(/^ *#.*$/gmu, ''))) throw new Error(`unknown address in: ${local}`);
    if (machine === undefined) return local;
    return local.replaceAll(/(?<=[\s"=-])\/(?:etc|var)\//gu, (root) => this.fileOf(machine, root));
  }

  /**
   * Follows docs/operate/installing-a-cluster.md. It writes the files of Prometheus, but does not
   * start it.
   */
  async start(): Promise<void> {
    await this.install(await this.writeFiles());
    await this.ready();
    await this.addService();
    const [token = '', installation = ''] = blocksOf('operate/installing-a-cluster.md', 'Prometheus');
    await this.run(token);
    for (const file of ['prometheus.yml', 'alerts.yml']) {
      writeFileSync(path.join(this.home, file), this.localize(readPage(`ops/prometheus/${file}`), 'prometheus'));
    }
    await this.runOn('prometheus', installation, this.home);
  }

  /** Follows "Writing the files". Resolves with the output of `kvorum init`. */
  async writeFiles(): Promise<string> {
    const settings = Object.entries(this.#options.config ?? {}).map(([key, value]) => ` --set ${key}=${value}`);
    const script = blocksOf('operate/installing-a-cluster.md', 'Writing the files')[0]!.replace(
      '\n',
      `${settings.join('')}\n`,
    );
    this.commands += linesOf(script).length;
    const output = await this.#shell(
      `${this.localize(script)}echo "$KVORUM_CONFIG"`,
      'home',
      path.dirname(this.home),
      {},
    );
    this.variables = { KVORUM_CONFIG: output.trimEnd().split('\n').at(-1)! };
    return output;
  }

  /** Follows "Services". */
  async addService(): Promise<void> {
    const file = path.join(this.home, 'access.json');
    writeFileSync(file, readFileSync(file, 'utf8').replaceAll('// "', '"'));
    await this.run(blocksOf('operate/installing-a-cluster.md', 'Services')[0]!);
    this.deployService();
  }

  /** Copies the token and the CA to the machine of the service `orders`. */
  deployService(): void {
    for (const file of ['orders.token', 'ca.crt']) {
      copyFileSync(path.join(this.home, file), this.fileOf('orders', `/etc/orders/${file}`));
    }
  }

  /** Runs the lines with scp and ssh that `kvorum init` has printed, or `only` some. */
  async install(output: string, only: readonly string[] = MACHINES): Promise<void> {
    const lines = [...output.matchAll(/^ {2}scp -r (\S+) root@127\.0\.0\.(\d): && ssh root@127\.0\.0\.\2 '(.+)'$/gmu)];
    if (lines.length === 0) throw new Error(`nothing to install in: ${output}`);
    for (const [, folder = '', host, script = ''] of lines) {
      const machine = `n${host}`;
      if (!only.includes(machine)) continue;
      const copy = this.fileOf(machine, `root/${path.basename(folder)}`);
      cpSync(folder, copy, { recursive: true });
      for (const file of ['kvorum.json', 'install.sh']) this.localizeFile(path.join(copy, file), machine);
      await this.runOn(machine, script);
    }
  }

  /** Lets a file name the paths of a machine here. */
  localizeFile(file: string, machine: string): void {
    const text = readFileSync(file, 'utf8').replace('(PATH=', `(PATH=${this.fileOf('bin', '')}:`);
    writeFileSync(file, this.localize(text, machine));
  }

  /** Resolves when all members that run are ready. */
  async ready(): Promise<void> {
    await Promise.all(this.members.filter(({ alive }) => alive).map((member) => member.ready()));
  }

  /** Runs commands in the operator's shell. Resolves with their output; rejects if one fails. */
  run(script: string): Promise<string> {
    this.commands += linesOf(script).length;
    return this.#shell(this.localize(script), 'home', this.home, this.variables);
  }

  /** Runs commands as root of a machine, each in a shell of its own. */
  async runOn(machine: string, script: string, cwd = this.fileOf(machine, 'root')): Promise<string> {
    let output = '';
    const active = this.fileOf(machine, 'active');
    const calls = this.fileOf(machine, 'calls');
    for (const line of linesOf(script)) {
      this.commands++;
      rmSync(active, { force: true });
      if (this.members.some(({ name, alive }) => name === machine && alive)) writeFileSync(active, '');
      writeFileSync(calls, '');
      output += await this.#shell(this.localize(line, machine), machine, cwd, {});
      for (const call of linesOf(readFileSync(calls, 'utf8'))) await this.#systemctl(machine, call);
    }
    return output;
  }

  /** Runs one command as the operator. */
  kvorum(...args: readonly string[]): Promise<Finished> {
    return kvorum(args, { cwd: this.home, env: this.variables });
  }

  /** Returns the values of a setting in the unit that is installed on a machine. */
  unitSetting(machine: string, key: string): string[] {
    const unit = readFileSync(this.fileOf(machine, '/etc/systemd/system/kvorum.service'), 'utf8');
    const values = unit
      .replaceAll('%S', '/var/lib')
      .replaceAll('%t', '/var/run')
      .matchAll(new RegExp(`^${key}(=.*)$`, 'gmu'));
    return Array.from(values, ([, value]) => this.localize(value!, machine).slice(1));
  }

  async close(): Promise<void> {
    await this.#cluster.destroy();
  }

  async #shell(script: string, machine: string, cwd: string, variables: Record<string, string>): Promise<string> {
    const env = cleanEnvironment({
      ...variables,
      PATH: `${this.fileOf('bin', '')}:${process.env['PATH']}`,
      NODE: process.execPath,
      ENTRY: this.entry,
      MACHINE: this.fileOf(machine, ''),
    });
    return (await promisify(execFile)('sh', ['-ec', script], { cwd, env })).stdout;
  }

  async #systemctl(machine: string, call: string): Promise<void> {
    if (!call.endsWith(' kvorum')) return;
    const running = this.members.find(({ name, alive }) => name === machine && alive);
    if (/^(?:stop|restart|disable --now) /u.test(call)) await running?.stop();
    if (/^(?:start|restart|enable --now) /u.test(call) && running?.alive !== true) this.#startService(machine);
  }

  #startService(name: string): void {
    const [, options = ''] = this.unitSetting(name, 'ExecStart')[0]!.split(' kvorum start ');
    const files = this.unitSetting(name, 'EnvironmentFile').map((file) => file.replace(/^-/u, ''));
    // The tests have a cache of their own.
    const env = variablesIn(
      this.unitSetting(name, 'Environment').filter((line) => !line.startsWith('NODE_COMPILE_CACHE=')),
    );
    for (const file of files.filter((each) => existsSync(each))) {
      const withoutExports = readFileSync(file, 'utf8').replaceAll(/^export .*/gmu, '');
      Object.assign(env, parseEnvFile(Buffer.from(withoutExports)).variables);
    }
    const member =
      this.members.find((each) => each.name === name) ??
      this.#cluster.add({
        name,
        dataDir: this.fileOf(name, '/var/lib/kvorum'),
        logFile: this.fileOf(name, '/var/log/journal'),
        http: 'off',
        wrap: this.#options.wraps?.[name],
        args: [],
        entry: this.entry,
      });
    member.args = [...options.split(' '), '--output', 'json', '--stop-on-stdin-end'];
    Object.assign(member.env, env);
    member.start();
  }
}

/** Returns the commands of a script. */
function linesOf(script: string): string[] {
  const lines = script.replaceAll(/(?:\\|(?<=&&))\n */gu, ' ').split('\n');
  return lines.filter((line) => line.trim() !== '' && !line.startsWith('#'));
}

function variablesIn(lines: readonly string[]): Record<string, string> {
  return Object.fromEntries(lines.map((line) => /^(\w+)=(.*)$/u.exec(line)!.slice(1))) as Record<string, string>;
}
