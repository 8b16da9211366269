/**
 * Site of the operations run: node processes on loopback. Each has its own files for the secret,
 * the HTTP token and the certificate, as on separate machines.
 */
import { randomBytes } from 'node:crypto';
import { mkdirSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { ProcessCluster } from '../../../src/lab/processes/process-cluster.ts';
import { ENTRY, kvorum } from '../../support/cli.ts';
import { until } from '../../../src/lab/until.ts';
import { callNode } from '../jepsen/http-client.ts';
import { joinArguments, NodeProcess, startArguments } from '../../support/processes/node-process.ts';
import { PORTS } from '../../support/processes/ports.ts';
import type { Authority } from '../../support/authority.ts';

const CALL_DEADLINE_MS = 4000;
/** Long enough for a machine that is busy with other things. */
const READY_TIMEOUT_MS = 120_000;
const SETTLE_TIMEOUT_MS = 60_000;

interface Ports {
  readonly http: number;
  readonly https: number;
  readonly peer: number;
}

export class Machine {
  readonly name: string;
  readonly process: NodeProcess;
  /** Addresses of the HTTP API, without and with TLS, and that of the peer port. */
  readonly http: string;
  readonly https: string;
  readonly peer: string;
  readonly secretFile: string;
  readonly tokenFile: string;
  readonly certFile: string;
  readonly keyFile: string;
  readonly dataDir: string;
  #options: readonly string[];

  constructor(cluster: ProcessCluster, directory: string, name: string, ports: Ports) {
    mkdirSync(directory);
    const file = (part: string): string => path.join(directory, part);
    this.name = name;
    this.http = `http://127.0.0.1:${ports.http}`;
    this.https = `https://127.0.0.1:${ports.https}`;
    this.peer = `127.0.0.1:${ports.peer}`;
    this.secretFile = file('secret');
    this.tokenFile = file('token');
    this.certFile = file('tls.crt');
    this.keyFile = file('tls.key');
    this.dataDir = file('data');
    const http = `127.0.0.1:${ports.http}`;
    const named = { name, dataDir: this.dataDir, http, secretFile: this.secretFile, members: '' };
    this.#options = [
      ...startArguments(named),
      '--listen',
      this.peer,
      '--http-token-file',
      this.tokenFile,
      '--https',
      `127.0.0.1:${ports.https}`,
      '--tls-cert',
      this.certFile,
      '--tls-key',
      this.keyFile,
      '--audit-log',
      file('audit.log'),
    ];
    const logFile = file('log');
    this.process = cluster.add({ name, dataDir: this.dataDir, logFile, http, args: [] });
  }

  /** The first start forms a cluster of these members. */
  forms(members: string): void {
    this.#options = this.#options.with(this.#options.indexOf('--initial-cluster') + 1, members);
  }

  joins(members: readonly Machine[], replaces: string | null = null): void {
    const addresses = members.map(({ peer }) => peer);
    this.#options = joinArguments(this.#options, addresses, replaces);
  }

  /** The data directory has a cluster already. */
  continues(): void {
    const at = this.#options.indexOf('--initial-cluster');
    if (at >= 0) this.#options = this.#options.toSpliced(at, 2);
  }

  /** Starts this version, or the one whose command line is `entry`, and waits until it serves. */
  async start(entry: string | null = null): Promise<void> {
    const { process } = this;
    process.args = this.#options;
    process.entry = entry ?? ENTRY;
    process.start();
    await process.ready(READY_TIMEOUT_MS);
  }

  /** Stops the node as an operator does. */
  async stop(): Promise<void> {
    const { code, signal } = await this.process.kill('SIGTERM');
    if (code !== 0)
      throw new Error(`${this.name} ended with ${code ?? signal} after SIGTERM\n${this.process.logTail()}`);
  }
}

/** Replaces a file as a whole, like `mv`, so that no node reads half of it. */
export function replaceFile(file: string, text: string): void {
  writeFileSync(`${file}.new`, text, { mode: 0o600 });
  renameSync(`${file}.new`, file);
}

export function newSecret(): string {
  return randomBytes(24).toString('base64url');
}

/** Errors that no operation excuses, from the logs of these nodes. */
export function brokenPromisesOf(nodes: readonly NodeProcess[]): string[] {
  return nodes.flatMap((node) =>
    node
      .logs()
      .split('\n')
      .filter((line) => /ERR_INVARIANT|ERR_INTERNAL|uncaught error|unhandled/i.test(line))
      .map((line) => `${node.name} logged: ${line.slice(0, 500)}`),
  );
}

export class Site {
  readonly directory: string;
  readonly authority: Authority;
  /** Machines whose nodes are members, in the order in which they joined. */
  machines: readonly Machine[] = [];
  secret = newSecret();
  /** HTTP token with full access. */
  token = newSecret();
  /** Has the processes. Their files are in `directory`, which the caller may keep. */
  readonly #cluster: ProcessCluster;

  constructor(directory: string, authority: Authority) {
    this.directory = directory;
    this.authority = authority;
    const prefix = path.join(directory, 'processes-');
    this.#cluster = new ProcessCluster({ makeNode: (spec) => new NodeProcess(spec), prefix, ports: PORTS });
  }

  /** Machines with the present secret, token and a certificate, whose nodes are not started. */
  async prepare(names: readonly string[]): Promise<Machine[]> {
    const ports = await this.#cluster.ports.take(3 * names.length);
    return names.map((name, index) => {
      const [http = 0, https = 0, peer = 0] = ports.slice(3 * index, 3 * index + 3);
      const machine = new Machine(this.#cluster, path.join(this.directory, name), name, { http, https, peer });
      replaceFile(machine.secretFile, `${this.secret}\n`);
      replaceFile(machine.tokenFile, `${this.token}\n`);
      const { certificate, key } = this.authority.issue(name);
      replaceFile(machine.certFile, certificate);
      replaceFile(machine.keyFile, key);
      return machine;
    });
  }

  /** Forms a cluster of new nodes, of this version or that of `entry`. */
  async form(names: readonly string[], entry: string | null): Promise<void> {
    const machines = await this.prepare(names);
    const members = machines.map(({ name, peer }) => `${name}=${peer}`).join(',');
    for (const machine of machines) machine.forms(members);
    await Promise.all(machines.map(async (machine) => await machine.start(entry)));
    this.machines = machines;
  }

  /** Runs a command of this version against the members. Rejects if it fails. */
  async command(...args: readonly string[]): Promise<string> {
    return await this.commandAt(this.machines, ...args);
  }

  async commandAt(machines: readonly Machine[], ...args: readonly string[]): Promise<string> {
    const endpoints = machines.map(({ http }) => http).join(',');
    const env = { KVORUM_ENDPOINTS: endpoints, KVORUM_HTTP_TOKEN: this.token };
    const { code, stdout, stderr } = await kvorum(args, { env });
    if (code !== 0) throw new Error(`kvorum ${args.join(' ')} ended with ${code}: ${stderr}`);
    return stdout;
  }

  /** Status of a request with this token. */
  async statusWith(machine: Machine, token: string): Promise<number> {
    const headers = { authorization: `Bearer ${token}` };
    const call = { method: 'GET', path: '/v1/cluster', headers, deadlineMs: CALL_DEADLINE_MS } as const;
    const answer = await callNode(machine.http, call);
    if (answer.type !== 'answer') throw new Error(`${machine.name}: ${answer.error}`);
    return answer.status;
  }

  async metric(machine: Machine, name: string): Promise<number> {
    const headers = { authorization: `Bearer ${this.token}` };
    const call = { method: 'GET', path: '/metrics', headers, deadlineMs: CALL_DEADLINE_MS } as const;
    const answer = await callNode(machine.http, call);
    if (answer.type !== 'answer') throw new Error(`${machine.name}: ${answer.error}`);
    const [, value] = new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, 'm').exec(answer.body.toString()) ?? [];
    if (value === undefined) throw new Error(`${machine.name} has no metric ${name}`);
    return Number(value);
  }

  /** Waits until the condition holds at every member. */
  async everywhere(what: string, holds: (machine: Machine) => Promise<boolean>): Promise<void> {
    for (const machine of this.machines) {
      await until(async () => await holds(machine), {
        timeoutMs: SETTLE_TIMEOUT_MS,
        what: `${machine.name}: ${what}`,
        pollMs: 100,
        explain: () => machine.process.logTail(),
      });
    }
  }

  brokenPromises(): string[] {
    return brokenPromisesOf(this.#cluster.nodes);
  }

  async close(): Promise<void> {
    await this.#cluster.destroy();
  }
}
