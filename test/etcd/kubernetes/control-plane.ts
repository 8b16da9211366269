/** ControlPlane runs kube-apiserver and kube-controller-manager on loopback, and calls the API. */
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import https from 'node:https';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';

import { until } from '../../../src/lab/until.ts';
import type { Authority, Issued } from '../../support/authority.ts';
import { freePorts } from '../../support/processes/ports.ts';
import { ClientProcess } from '../clients/client-process.ts';

const TIME_LIMIT_MS = 1_800_000;
/** Interval of compactions. With the default of 5 min, no failover would meet one. */
const COMPACTION = '10s';

export interface KubeObject {
  readonly metadata: { readonly name: string; readonly resourceVersion: string };
  readonly items?: readonly KubeObject[];
}

/** How a program of Kubernetes reaches the store. */
export interface StoreAccess {
  readonly urls: readonly string[];
  readonly authority: Authority;
  readonly client: Issued;
}

export class ControlPlane {
  readonly processes: ClientProcess[] = [];
  readonly #url: string;
  readonly #token = randomBytes(16).toString('hex');
  readonly #agent: https.Agent;

  private constructor(port: number, authority: Authority) {
    this.#url = `https://127.0.0.1:${port}`;
    this.#agent = new https.Agent({ ca: authority.certificate, keepAlive: true });
  }

  /** `bin`: folder of the programs. `directory`: for their files. */
  static async start(bin: string, directory: string, { urls, authority, client }: StoreAccess): Promise<ControlPlane> {
    const [port = 0] = await freePorts(1);
    const plane = new ControlPlane(port, authority);
    const { certFile, keyFile } = authority.issue('kube-apiserver');
    const write = (name: string, content: string): string => {
      writeFileSync(path.join(directory, name), content, { mode: 0o600 });
      return path.join(directory, name);
    };
    const run = (name: string, flags: Readonly<Record<string, string | number>>): ClientProcess => {
      const args = Object.entries({ 'bind-address': '127.0.0.1', ...flags }).map(
        ([flag, value]) => `--${flag}=${value}`,
      );
      plane.processes.push(new ClientProcess([path.join(bin, name), ...args], TIME_LIMIT_MS));
      return plane.processes.at(-1)!;
    };
    const server = run('kube-apiserver', {
      'etcd-servers': urls.join(','),
      'etcd-cafile': authority.certFile,
      'etcd-certfile': client.certFile,
      'etcd-keyfile': client.keyFile,
      'etcd-compaction-interval': COMPACTION,
      'secure-port': port,
      'advertise-address': '127.0.0.1',
      'endpoint-reconciler-type': 'none',
      'tls-cert-file': certFile,
      'tls-private-key-file': keyFile,
      'service-cluster-ip-range': '10.96.0.0/16',
      'token-auth-file': write('tokens.csv', `${plane.#token},admin,admin,system:masters\n`),
      'authorization-mode': 'RBAC',
      'service-account-issuer': plane.#url,
      'service-account-key-file': certFile,
      'service-account-signing-key-file': keyFile,
    });
    const isReady = async (): Promise<boolean> =>
      !server.isRunning || (await plane.send('GET', '/readyz')).status === 200;
    const explain = (): string => server.stderr.slice(-4000);
    await until(isReady, { what: 'the API server is ready', timeoutMs: 300_000, pollMs: 500, explain });
    if (!server.isRunning) throw new Error(`the API server has ended\n${explain()}`);
    const config = {
      apiVersion: 'v1',
      kind: 'Config',
      'current-context': 'test',
      clusters: [{ name: 'test', cluster: { server: plane.#url, 'certificate-authority': authority.certFile } }],
      users: [{ name: 'admin', user: { token: plane.#token } }],
      contexts: [{ name: 'test', context: { cluster: 'test', user: 'admin' } }],
    };
    // It exits if it cannot renew its own leadership in the store.
    run('kube-controller-manager', {
      kubeconfig: write('kubeconfig', JSON.stringify(config)),
      'secure-port': 0,
      'leader-elect': 'true',
      'service-account-private-key-file': keyFile,
      'flex-volume-plugin-dir': path.join(directory, 'volumes'),
    });
    return plane;
  }

  async send(method: string, target: string, body?: object): Promise<{ status: number; text: string }> {
    const response = await this.#open(method, target, body);
    return { status: response.statusCode!, text: await text(response) };
  }

  /** Makes a request that must succeed. */
  async must(method: string, target: string, body?: object): Promise<KubeObject> {
    const answer = await this.send(method, target, body);
    if (answer.status >= 300) throw new Error(`${method} ${target}: ${answer.status} ${answer.text.slice(0, 500)}`);
    return JSON.parse(answer.text) as KubeObject;
  }

  /** Returns a list that gets the type and name of each event, and `ENDED` if the watch ends. */
  async watch(target: string, resourceVersion: string): Promise<readonly string[]> {
    const events: string[] = [];
    const input = await this.#open('GET', `${target}?watch=true&resourceVersion=${resourceVersion}`);
    const lines = createInterface({ input }).on('error', (error: Error) => events.push(`ENDED ${error.message}`));
    input.on('close', () => events.push('ENDED'));
    lines.on('line', (line) => {
      const { type, object } = JSON.parse(line) as { type: string; object: KubeObject };
      events.push(`${type} ${object.metadata.name}`);
    });
    return events;
  }

  /** Returns the sum of the series of a metric that have this label. */
  async metric(name: string, label = ''): Promise<number> {
    const lines = (await this.send('GET', '/metrics')).text.split('\n');
    const chosen = lines.filter((line) => line.startsWith(`${name}{`) && line.includes(label));
    return chosen.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);
  }

  async stop(): Promise<void> {
    this.#agent.destroy();
    await Promise.all(this.processes.map((program) => program.stop()));
  }

  #open(method: string, target: string, body?: object): Promise<IncomingMessage> {
    const type = method === 'PATCH' ? 'application/merge-patch+json' : 'application/json';
    const headers = { authorization: `Bearer ${this.#token}`, 'content-type': type };
    return new Promise((resolve, reject) => {
      const request = https.request(this.#url + target, { method, headers, agent: this.#agent }, resolve);
      request.on('error', reject).end(body === undefined ? undefined : JSON.stringify(body));
    });
  }
}
