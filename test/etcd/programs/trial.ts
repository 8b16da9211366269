/** Trial is a cluster with TLS, and what the check of one program needs around it. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import type { Cluster } from '../../support/processes/node-cluster.ts';
import type { Authority } from '../../support/authority.ts';
import { ClientProcess } from '../clients/client-process.ts';

const TIME_LIMIT_MS = 600_000;

export class Trial {
  readonly servers: Cluster;
  readonly authority: Authority;
  /** `HOST:PORT` of the TLS port of each member. */
  readonly secureAddresses: readonly string[];
  readonly #directory: string;
  readonly #programs: ClientProcess[] = [];

  constructor(servers: Cluster, authority: Authority, secureAddresses: readonly string[], directory: string) {
    this.servers = servers;
    this.authority = authority;
    this.secureAddresses = secureAddresses;
    this.#directory = directory;
  }

  /** Returns the path of the new file. */
  write(name: string, content: string): string {
    const file = join(this.#directory, name);
    writeFileSync(file, content);
    return file;
  }

  /** Starts a program that runs until `stopPrograms`. */
  start(...command: readonly string[]): ClientProcess {
    const program = new ClientProcess(command, TIME_LIMIT_MS);
    this.#programs.push(program);
    return program;
  }

  /** Resolves with the ends of their outputs. */
  async stopPrograms(): Promise<string> {
    const programs = this.#programs.splice(0);
    await Promise.all(programs.map((program) => program.stop()));
    return programs.map(({ stdout, stderr }) => (stdout + stderr).slice(-1500)).join('\n');
  }

  /** Kills the leader, runs `check` without it, and starts it again. */
  async withoutLeader(check: () => Promise<unknown>): Promise<void> {
    const leader = await this.servers.leader();
    await leader.kill('SIGKILL');
    try {
      await check();
    } finally {
      await leader.restart();
    }
  }
}

/** Resolves with the JSON of a successful answer. */
export async function send(method: string, url: string, body?: object, headers = {}): Promise<Record<string, unknown>> {
  const signal = AbortSignal.timeout(60_000);
  const response = await fetch(url, { method, headers, signal, ...(body && { body: JSON.stringify(body) }) });
  const text = await response.text();
  if (!response.ok) throw new Error(`${method} ${url}: ${response.status} ${text}`);
  return JSON.parse(text || '{}') as Record<string, unknown>;
}
