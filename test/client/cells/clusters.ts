/** Several simulated clusters of one node each, at endpoints that a test can reassign. */
import { onTestFinished, vi } from 'vitest';

import type { ClientEnvironment } from '../../../src/base/environment.ts';
import { CELL_KEY } from '../../../src/client/cells/cell-record.ts';
import type { Cells } from '../../../src/client/cells/cells.ts';
import { initCells, type InitCellsOptions } from '../../../src/client/cells/init-cells.ts';
import { openCells } from '../../../src/client/cells/open-cells.ts';
import { createClient, type Client } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { ClientTransport } from '../../../src/client/transport/api.ts';
import { forwardingTransport } from '../../../src/client/transport/forwarding-transport.ts';
import { SimCluster } from '../../../src/testing/sim-cluster.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';

export class Clusters {
  readonly sim: SimCluster;
  /** Cluster that answers at an endpoint. Default: the cluster with the endpoint's first letter. */
  readonly routes = new Map<string, string>();
  /** Calls so far, as `ENDPOINT NAME`. */
  readonly calls: string[] = [];
  readonly warnings: string[] = [];
  readonly #environment: ClientEnvironment;

  /** The cluster `o` has the feature level of an older version. */
  private constructor(names: string, seed: number) {
    const sim = new SimCluster({
      seed,
      nodes: 0,
      platform: ({ name }, platform) => (name === 'o' ? { ...platform, featureLevel: 4 } : platform),
    });
    for (const name of names) {
      const node = sim.add(name);
      const { join: _, ...options } = node.options;
      node.options = { ...options, initialCluster: { [name]: node.address } };
    }
    this.sim = sim;
    this.#environment = {
      now: () => sim.now,
      random: () => sim.random.float(),
      after: (delayMs, task) => sim.time.schedule(delayMs, task),
    };
    const spy = vi
      .spyOn(process, 'emitWarning')
      .mockImplementation((warning) => void this.warnings.push(String(warning)));
    onTestFinished(() => {
      spy.mockRestore();
      sim.close();
    });
  }

  /** Starts a cluster for each letter. */
  static async start(names: string, seed = 1): Promise<Clusters> {
    const clusters = new Clusters(names, seed);
    await clusters.sim.start();
    return clusters;
  }

  client(endpoint: string): Client {
    return createClient([this.#transport(endpoint)], text, { environment: this.#environment });
  }

  /** Begins `init` of the clusters with these letters. */
  beginInit(names: string, options: InitCellsOptions = {}): Promise<Cells> {
    const endpoints = names.split('').map((name) => [name]);
    const clients = names.split('').map((name) => this.client(name));
    return initCells(clients, { endpoints, random: () => this.sim.random.float(), ...options });
  }

  init(names: string, options?: InitCellsOptions): Promise<Cells> {
    return this.sim.run(this.beginInit(names, options));
  }

  /** `list`: such as `a1,a2;b1`. */
  connect(list: string): Promise<Cells> {
    const openers = list.split(';').map((cell) => ({
      open: () => ({ transports: cell.split(',').map((endpoint) => this.#transport(endpoint)), discovery: null }),
    }));
    return this.sim.run(openCells(openers, { environment: this.#environment }));
  }

  async valueIn(cluster: string, key: string): Promise<string | null> {
    return (await this.sim.run(this.client(cluster).get(key)))?.value ?? null;
  }

  /** Gives a cluster the record of a cell, as a restore does. */
  async copyRecord(from: string, to: string): Promise<void> {
    await this.sim.run(this.client(to).put(CELL_KEY, (await this.valueIn(from, CELL_KEY))!, { condition: 'absent' }));
  }

  #transport(endpoint: string): ClientTransport {
    return forwardingTransport({
      endpoint,
      close: () => Promise.resolve(),
      servedBy: () => null,
      call: (name, forward) => {
        this.calls.push(`${endpoint} ${name}`);
        return forward(new SimTransport(this.sim.node(this.routes.get(endpoint) ?? endpoint.charAt(0))));
      },
    });
  }
}
