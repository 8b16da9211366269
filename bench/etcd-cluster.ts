/** etcd cluster with defaults. */
import type { ProcessCluster } from '../src/lab/processes/process-cluster.ts';
import { askJson, Cluster, NODES, type LoadRequest, type LockRequest } from './cluster.ts';
import { EtcdLoad } from './etcd-load.ts';
import type { EtcdTools } from './etcd-tools.ts';
import { etcdArguments, type Member } from './members.ts';
import type { LoadResult } from './result.ts';
import type { ProcessSandbox } from './process-sandbox.ts';
import type { Shape, ShapeResult } from './shape-table.ts';

const BULK = 100;

const base64 = (text: string): string => Buffer.from(text).toString('base64');

export class EtcdCluster extends Cluster {
  readonly kind = 'etcd';
  readonly #load: EtcdLoad;
  readonly #server: string;
  readonly #clientAddresses: readonly string[];

  private constructor(
    sandbox: ProcessSandbox,
    processes: ProcessCluster,
    members: Member[],
    tools: EtcdTools,
    args: readonly string[] = [],
  ) {
    super(processes, members);
    this.#clientAddresses = members.map(({ http }) => http);
    this.#server = tools.server;
    this.#load = new EtcdLoad(sandbox, tools.programs, this.#clientAddresses);
    this.addMembers((member) => [tools.server, ...etcdArguments(member, members), ...args]);
  }

  static async create(sandbox: ProcessSandbox, name: string, tools: EtcdTools): Promise<EtcdCluster> {
    const processes = sandbox.cluster(name);
    return new EtcdCluster(sandbox, processes, await Cluster.membersFor(processes), tools);
  }

  /** Returns a cluster of one member, which gets these further arguments. */
  static async createSingle(
    sandbox: ProcessSandbox,
    name: string,
    tools: EtcdTools,
    args: readonly string[],
  ): Promise<EtcdCluster> {
    const processes = sandbox.cluster(name);
    return new EtcdCluster(sandbox, processes, await Cluster.membersFor(processes, 1), tools, args);
  }

  protected async admit(learner: Member): Promise<readonly string[]> {
    const request = { peerURLs: [`http://${learner.peerAddress}`], isLearner: true };
    if ((await askJson(`http://${this.#clientAddresses[0]}/v3/cluster/member/add`, request)) === null)
      throw new Error('etcd refused a learner');
    return [this.#server, ...etcdArguments(learner, [...this.members, learner]), '--initial-cluster-state', 'existing'];
  }

  async read(node: number, key: string | null): Promise<boolean> {
    const range = { key: base64(key ?? 'health') };
    const answer = (await askJson(`http://${this.#clientAddresses[node]}/v3/kv/range`, range)) as {
      kvs?: { value: string }[];
    } | null;
    return answer !== null && (key === null || answer.kvs?.[0]?.value.length === base64('x'.repeat(256)).length);
  }

  async leader(): Promise<number | null> {
    for (const [node, address] of this.#clientAddresses.entries()) {
      const status = (await askJson(`http://${address}/v3/maintenance/status`, {})) as {
        header: { member_id: string };
        leader: string;
      } | null;
      if (status !== null && status.header.member_id === status.leader) return node;
    }
    return null;
  }

  async fill(which: 'load' | 'bulk', count: number): Promise<{ seconds: number }> {
    if (which === 'bulk') {
      return JSON.parse(await this.#load.run('bulk', [this.#clientAddresses.join(','), String(count)])) as {
        seconds: number;
      };
    }
    // Writes the keys of the `kv` program through the JSON gateway. The time is not measured.
    const began = performance.now();
    const value = base64('x'.repeat(256));
    let next = 0;
    await Promise.all(
      Array.from({ length: 8 }, async (_, worker) => {
        for (let from = next; from < count; from = next) {
          next += BULK;
          const success = Array.from({ length: Math.min(BULK, count - from) }, (_, i) => ({
            requestPut: { key: base64(`k${String(from + i).padStart(7, '0')}`), value },
          }));
          const answer = await askJson(`http://${this.#clientAddresses[worker % NODES]}/v3/kv/txn`, { success });
          if (answer === null) throw new Error('etcd refused a transaction');
        }
      }),
    );
    return { seconds: (performance.now() - began) / 1000 };
  }

  async load(request: LoadRequest): Promise<LoadResult> {
    return await this.#load.load(request);
  }

  async runShape(shape: Shape): Promise<ShapeResult> {
    return await this.#load.runShape(shape);
  }

  async lock(request: LockRequest): Promise<LoadResult> {
    return await this.#load.lock(request);
  }

  async failover(): Promise<{ killed: number; ms: number }> {
    const killed = await this.leader();
    if (killed === null) throw new Error('etcd has no leader');
    const pids = this.pids().map(String);
    const { failoverMs } = JSON.parse(await this.#load.run('failover', [this.#clientAddresses.join(','), ...pids])) as {
      failoverMs: number;
    };
    return { killed, ms: failoverMs };
  }
}
