/** Checks that members and agents of two versions gossip, and share one DHT. */
import path from 'node:path';
import { onTestFinished } from 'vitest';

import type { ClusterInfo } from '../../src/index.ts';
import type { Lab, LabNode } from '../../src/lab/types.ts';
import { NodeProcess } from '../support/processes/node-process.ts';
import { freePorts } from '../support/processes/ports.ts';
import { retryingFetch } from './retries.ts';
import { until } from '../../src/lab/until.ts';

export class MixedHints {
  readonly #lab: Pick<Lab, 'directory' | 'nodes'>;
  readonly #agents: LabNode[] = [];
  readonly #keys: string[] = [];

  constructor(lab: Pick<Lab, 'directory' | 'nodes'>) {
    this.#lab = lab;
  }

  /** Starts an agent with this command, until the end of the test. */
  async addAgent(name: string, entry: string): Promise<void> {
    const { directory, nodes } = this.#lab;
    const { args: given } = nodes[0]!;
    const http = `127.0.0.1:${(await freePorts(1))[0]}`;
    const dataDir = path.join(directory, name);
    const args = [
      ['--name', name, '--role', 'agent', '--data-dir', dataDir, '--http', http, '--listen', '127.0.0.1:0'],
      ['--join', nodes.map(({ peerAddress }) => peerAddress).join(',')],
      ['--secret-file', given[given.indexOf('--secret-file') + 1]!],
      ['--log-format', 'json', '--output', 'json', '--stop-on-stdin-end'],
    ].flat();
    const agent = new NodeProcess({ name, dataDir, logFile: `${dataDir}.log`, http, args, entry });
    onTestFinished(() => agent.destroy());
    this.#agents.push(agent);
    agent.start();
    await agent.ready();
  }

  /** Each node must know the current process of all nodes, and find values and members. */
  async check(restarted: LabNode): Promise<void> {
    const members = this.#lab.nodes;
    const all = [...members, ...this.#agents];
    // Only gossip carries incarnations, and a restart raises them.
    let views: string[][] = [];
    await until(
      async () => {
        views = await Promise.all(all.map(aliveAt));
        return views.every((view) => view.length === all.length && view.join() === views[0]!.join());
      },
      { what: 'all nodes see each other alive', explain: () => views.join('\n') },
    );
    for (const { name, url } of [restarted, ...this.#agents]) {
      const key = `${name}-${this.#keys.length}`;
      const response = await retryingFetch(`${url}/v1/dht/values/${key}`, { method: 'PUT', body: `value of ${key}` });
      const answer = await response.text();
      if (!response.ok) throw new Error(`${name} has not put ${key}: ${answer}`);
      this.#keys.push(key);
    }
    for (const { name, url } of all) {
      // The values of the first round have been through all restarts.
      for (const key of new Set([...this.#keys.slice(0, 3), ...this.#keys.slice(-3)])) {
        await until(async () => (await textAt(`${url}/v1/dht/values/${key}`)).includes(`value of ${key}`), {
          what: `${name} finds ${key}`,
        });
      }
      const providers = async (): Promise<number> =>
        (JSON.parse(await textAt(`${url}/v1/dht/providers/group%2F1`)) as { providers: unknown[] }).providers.length;
      await until(async () => (await providers()) === members.length, { what: `${name} finds all members` });
    }
  }
}

async function textAt(url: string): Promise<string> {
  return await (await retryingFetch(url)).text();
}

async function aliveAt({ url }: LabNode): Promise<string[]> {
  const { members } = JSON.parse(await textAt(`${url}/v1/cluster`)) as ClusterInfo;
  return members
    .filter(({ health }) => health === 'alive')
    .map(({ name, incarnation }) => `${name} ${incarnation}`)
    .toSorted();
}
