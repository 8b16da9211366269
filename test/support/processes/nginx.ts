/**
 * A real nginx that publishes a node below a path. It has its defaults: it decodes `%2F`, merges
 * slashes, buffers answers, and calls the node by HTTP/1.0.
 */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { until } from '../../../src/lab/until.ts';
import { findProgram } from '../installed.ts';
import type { Probed } from '../needs.ts';
import { spawnBound } from './bound-child.ts';
import { freePorts } from './ports.ts';

const PROGRAM = findProgram('nginx', '/usr/sbin');

export const NGINX: Probed = { name: 'program', obstacle: PROGRAM === null ? 'nginx is not installed' : null };

export class Nginx {
  /** Endpoint for clients. */
  readonly url: string;
  readonly #directory: string;
  readonly #port: number;
  readonly #nodeUrl: string;
  #child: ChildProcess | null = null;

  private constructor(directory: string, port: number, nodeUrl: string) {
    this.url = `http://127.0.0.1:${port}/kvorum`;
    this.#directory = directory;
    this.#port = port;
    this.#nodeUrl = nodeUrl;
  }

  static async start(directory: string, nodeUrl: string): Promise<Nginx> {
    const [port] = await freePorts(1);
    const nginx = new Nginx(directory, port!, nodeUrl);
    await nginx.restart();
    return nginx;
  }

  /** Kills nginx, and starts it again. `rule` replaces the route to the node: `return 404`. */
  async restart(rule = `proxy_pass ${this.#nodeUrl}/`): Promise<void> {
    await this.stop();
    const file = join(this.#directory, 'nginx.conf');
    const folders = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
    // Without a master, there is one process to kill, and it keeps the user of the test.
    writeFileSync(
      file,
      `daemon off; master_process off; pid nginx.pid; events {}
      http {
        access_log off; ${folders.join(' ')}
        server { listen 127.0.0.1:${this.#port}; location /kvorum/ { ${rule}; } }
      }`,
    );
    const command = [PROGRAM!, '-p', this.#directory, '-c', file, '-e', 'stderr'];
    const child = spawnBound(command, { stdio: ['ignore', 'ignore', 'pipe'] });
    this.#child = child;
    let log = '';
    child.stderr!.on('data', (chunk) => (log += String(chunk)));
    const answers = async (): Promise<unknown> => (await fetch(`${this.url}/livez`, { redirect: 'manual' })).text();
    await until(answers, { what: 'nginx answers', explain: () => log });
  }

  async stop(): Promise<void> {
    const child = this.#child;
    this.#child = null;
    if (child?.kill('SIGKILL') === true) await once(child, 'exit');
  }
}
