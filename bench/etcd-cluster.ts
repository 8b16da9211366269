/** etcd cluster with defaults. */
import { mkdirSync } from 'node:fs';
import { askJson, Cluster, NODES, type LoadRequest, type LockRequest } from './cluster.ts';
import { EtcdLoad } from './etcd-load.ts';
import type { EtcdTools } from './etcd-tools.ts';
import type { LoadResult } from './result.ts';
import { freeAddresses, type ServerProcess, type ProcessSandbox } from './process-sandbox.ts';
import type { Shape, ShapeResult } from './shape-table.ts';

const BULK = 100;

const base64 = (text: string): string => Buffer.from(text).toString('base64');

export class EtcdCluster extends Cluster {
  readonly kind = 'etcd';
  readonly #server: string;
  readonly #load: EtcdLoad;
  readonly #clientAddresses: readonly string[];
  readonly #peerAddresses: readonly string[];

  private constructor(sandbox: ProcessSandbox, name: string, tools: EtcdTools, addresses: readonly string[]) {
    super(sandbox, name);
    this.#server = tools.server;
    this.#load = new EtcdLoad(sandbox, tools.programs, addresses.slice(0, NODES));
    this.#clientAddresses = addresses.slice(0, NODES);
    this.#peerAddresses = addresses.slice(NODES);
  }

  static async create(sandbox: ProcessSandbox, name: string, tools: EtcdTools): Promise<EtcdCluster> {
    const cluster = new EtcdCluster(sandbox, name, tools, await freeAddresses(2 * NODES));
    mkdirSync(cluster.folder);
    return cluster;
  }

  protected spawn(node: number): ServerProcess {
    const client = `http://${this.#clientAddresses[node]}`;
    const peer = `http://${this.#peerAddresses[node]}`;
    return this.sandbox.start(this.#server, [
      '--name',
      `n${node + 1}`,
      '--data-dir',
      this.dataFolder(node),
      '--listen-client-urls',
      client,
      '--advertise-client-urls',
      client,
      '--listen-peer-urls',
      peer,
      '--initial-advertise-peer-urls',
      peer,
      '--initial-cluster',
      this.#peerAddresses.map((address, i) => `n${i + 1}=http://${address}`).join(','),
    ]);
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
