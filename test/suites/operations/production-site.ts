/**
 * Three members that are set up by the commands of docs/production.md. Each machine of the page is
 * a directory here, and each address a port of loopback. Only the installation of the package is
 * left out, and this class stands in for systemd.
 */
import { execFile } from 'node:child_process';
import { copyFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';

import { cleanEnvironment, ENTRY, kvorum, type Finished } from '../../cmd/cli.ts';
import { readPage } from '../../docs/pages.ts';
import { NodeProcess } from '../../support/processes/node-process.ts';
import { freePorts } from '../../support/processes/ports.ts';

const NAMES = ['n1', 'n2', 'n3'];
const DIRECTORIES = ['etc/prometheus', 'etc/orders', 'var/lib/kvorum', 'var/log/kvorum'];

export interface ProductionOptions {
  /** Further keys of each member's kvorum.json. */
  readonly config?: Readonly<Record<string, unknown>>;
  /** File of the command line. Default: the sources. */
  readonly entry?: string;
  /** Command prefixes by the name of the member. */
  readonly wraps?: Readonly<Record<string, readonly string[]>>;
}

/** Returns the code blocks below a heading of the page. */
export function blocksOf(heading: string): string[] {
  const section = readPage('docs/production.md').split(new RegExp(`^#+ ${heading}\\n`, 'mu'))[1];
  if (section === undefined) throw new Error(`docs/production.md has no heading "${heading}"`);
  const blocks = section.split(/^#{2,} /mu)[0]!.matchAll(/^ *```\w*\n([^]*?)^ *```$/gmu);
  return Array.from(blocks, ([, code]) => code!);
}

export class ProductionSite {
  /** Their `url` is that of a plain port, which is off: use `urls`. */
  readonly members: NodeProcess[] = [];
  /** The operator's directory, with kvorum.secret, ca.crt, ca.key, access.json and the tokens. */
  readonly home: string;
  readonly #directory: string;
  readonly #ports: readonly number[];
  readonly #options: ProductionOptions;

  /** Call `start` next, and `close` at the end. All files are in `directory`. */
  static async in(directory: string, options: ProductionOptions = {}): Promise<ProductionSite> {
    return new ProductionSite(directory, await freePorts(2 * NAMES.length), options);
  }

  private constructor(directory: string, ports: readonly number[], options: ProductionOptions) {
    this.#directory = directory;
    this.#ports = ports;
    this.#options = options;
    this.home = path.join(directory, 'home');
    mkdirSync(this.home, { recursive: true });
    for (const machine of [...NAMES, 'prometheus', 'orders']) {
      for (const each of DIRECTORIES) mkdirSync(this.fileOf(machine, each), { recursive: true, mode: 0o700 });
    }
  }

  get urls(): string[] {
    return NAMES.map((_, at) => this.localize(`https://10.0.0.${at + 1}:7143`));
  }

  /** Variables of the operator's shell, once the policy is applied. */
  get variables(): Record<string, string> {
    const at = (file: string): string => path.join(this.home, file);
    return { KVORUM_CONFIG: at('client.json'), KVORUM_HTTP_TOKEN_FILE: at('root.token') };
  }

  /** Variables of the service `orders`, as the page has them. */
  get serviceVariables(): Record<string, string> {
    const lines = this.localize(blocksOf('Services')[1]!, 'orders').trim().split('\n');
    return Object.fromEntries(lines.map((line) => line.split('='))) as Record<string, string>;
  }

  /** `machine`: a member, `prometheus` or `orders`. `file`: such as `/etc/kvorum.json`. */
  fileOf(machine: string, file: string): string {
    return path.join(this.#directory, machine, file);
  }

  /** Replaces the addresses of the page, and the paths of a machine if one is given. */
  localize(text: string, machine?: string): string {
    const local = text
      .replaceAll(/10\.0\.0\.([123]):(7143|7201)/gu, (_, host: string, port: string) => {
        return `127.0.0.1:${this.#ports[2 * (Number(host) - 1) + (port === '7143' ? 0 : 1)]}`;
      })
      .replaceAll(/IP:10\.0\.0\.[123]\b/gu, 'IP:127.0.0.1');
    if (/\b10\.0\.0\.\d/u.test(local.replaceAll(/^ *#.*$/gmu, ''))) throw new Error(`unknown address in: ${local}`);
    if (machine === undefined) return local;
    return local.replaceAll(/(?<=[\s"=])\/(?:etc|var)\//gu, (root) => this.fileOf(machine, root));
  }

  /** Follows the whole page. It writes the files of Prometheus, but does not start it. */
  async start(): Promise<void> {
    for (const heading of ['The secret and the authority', 'Certificates', 'Options of the members']) {
      await this.run(blocksOf(heading)[0]!);
    }
    for (const name of NAMES) {
      const file = path.join(this.home, name, 'kvorum.json');
      const config = JSON.parse(this.localize(readFileSync(file, 'utf8'), name)) as object;
      writeFileSync(file, JSON.stringify({ ...config, ...this.#options.config }, null, 2));
      await this.runOn(name, blocksOf('Starting the members')[1]!);
      this.members.push(this.#startService(name));
    }
    await Promise.all(this.members.map((member) => member.ready()));
    await this.run(blocksOf('The access policy')[0]!, {});
    await this.run(blocksOf('Services')[0]!);
    this.deployService();
    const [token = '', installation = ''] = blocksOf('Prometheus');
    await this.run(token);
    for (const file of ['prometheus.yml', 'alerts.yml']) {
      writeFileSync(path.join(this.home, file), this.localize(readPage(`ops/prometheus/${file}`), 'prometheus'));
    }
    await this.runOn('prometheus', installation);
  }

  /** Copies the token and the authority to the machine of the service `orders`. */
  deployService(): void {
    for (const file of ['orders.token', 'ca.crt']) {
      copyFileSync(path.join(this.home, file), this.fileOf('orders', `/etc/orders/${file}`));
    }
  }

  /** Runs commands in the operator's shell. Resolves with their output; rejects if one fails. */
  run(script: string, variables = this.variables): Promise<string> {
    return this.#shell(this.localize(script), this.home, variables);
  }

  /** Runs commands as root of a machine, in the directory that was copied there. */
  runOn(machine: string, script: string): Promise<string> {
    const local = this.localize(script, machine).replaceAll(/ -o (?:kvorum|prometheus) /gu, ' ');
    return this.#shell(local, NAMES.includes(machine) ? path.join(this.home, machine) : this.home, {});
  }

  /** Runs one command as the operator. */
  kvorum(...args: readonly string[]): Promise<Finished> {
    return kvorum(args, { cwd: this.home, env: this.variables });
  }

  async close(): Promise<void> {
    await Promise.all(this.members.map((member) => member.destroy()));
  }

  async #shell(script: string, cwd: string, variables: Record<string, string>): Promise<string> {
    const commands = `kvorum() { "$NODE" "$ENTRY" "$@"; }\nsystemctl() { :; }\n${script}`;
    const env = cleanEnvironment({ ...variables, NODE: process.execPath, ENTRY: this.#options.entry ?? ENTRY });
    return (await promisify(execFile)('sh', ['-ec', commands], { cwd, env })).stdout;
  }

  #startService(name: string): NodeProcess {
    const [, options = ''] = /^ExecStart=.* kvorum start( .*)$/mu.exec(readPage('ops/systemd/kvorum.service'))!;
    const member = new NodeProcess({
      name,
      dataDir: this.fileOf(name, '/var/lib/kvorum'),
      logFile: this.fileOf(name, '/var/log/journal'),
      http: 'off',
      wrap: this.#options.wraps?.[name] ?? [],
      args: [...this.localize(options, name).trim().split(' '), '--output', 'json', '--stop-on-stdin-end'],
    });
    member.entry = this.#options.entry ?? ENTRY;
    member.start();
    return member;
  }
}
