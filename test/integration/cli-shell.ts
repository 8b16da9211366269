/** Cluster with a command line that is configured for it. */
import type { Finished } from '../support/cli.ts';
import { Running } from './cli-process.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { PATIENT, retryingFetch, retryingKvorum } from './retries.ts';
import { until } from '../../src/lab/until.ts';

export class Shell {
  readonly cluster: Cluster;
  readonly endpoints: string;

  constructor(cluster: Cluster) {
    this.cluster = cluster;
    this.endpoints = cluster.nodes.map(({ url }) => url).join(',');
  }

  static async start(nodes = 3): Promise<Shell> {
    return new Shell(await Cluster.start({ nodes }));
  }

  run(...args: string[]): Promise<Finished> {
    return retryingKvorum(args, { env: { KVORUM_ENDPOINTS: this.endpoints } });
  }

  begin(...args: string[]): Running {
    return new Running(args, this.endpoints, PATIENT);
  }

  /** Holders and waiters of a lock, semaphore or election, as a living node reports them. */
  async inspect(
    name: string,
  ): Promise<{ holders: { token: number; lease: string; owner: unknown }[]; queue: unknown[] }> {
    const node = this.cluster.nodes.find(({ alive }) => alive);
    const answer = await retryingFetch(`${node!.url}/v1/locks/${encodeURIComponent(name)}`);
    if (!answer.ok) throw new Error(`${name} cannot be inspected: ${await answer.text()}`);
    return (await answer.json()) as Awaited<ReturnType<Shell['inspect']>>;
  }

  async isFree(name: string): Promise<void> {
    const isFree = async (): Promise<boolean> => {
      const { holders, queue } = await this.inspect(name);
      return holders.length + queue.length === 0;
    };
    await until(isFree, { what: `${name} is free` });
  }
}
