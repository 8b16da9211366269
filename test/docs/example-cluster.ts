/** Real nodes in this process, for the transcripts and the screenshots of the manual. */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { until } from '../../src/lab/until.ts';

/** A busy machine must not cause an election: the pages say which node leads. */
const ELECTION_TIMEOUT_MS = 20_000;

export class ExampleCluster {
  readonly directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-example-'));
  /** n1, n2 and so on, also those that were removed. */
  readonly nodes: EmbeddedNode[] = [];
  readonly #secret = randomBytes(24).toString('base64url');

  get first(): EmbeddedNode {
    return this.nodes[0]!;
  }

  /** Starts three voters. n1 leads, because the others join it. */
  async start(): Promise<void> {
    for (let count = 0; count < 3; count++) await this.add('voter');
  }

  /** Starts the next node, and waits until it has its role. */
  async add(role: 'voter' | 'learner'): Promise<EmbeddedNode> {
    const name = `n${this.nodes.length + 1}`;
    const node = await startNode({
      name,
      dataDir: path.join(this.directory, name),
      secret: this.#secret,
      http: { port: 0 },
      timing: { electionTimeoutMs: ELECTION_TIMEOUT_MS },
      ...(this.nodes.length > 0 && { join: [this.first.address], role }),
    });
    this.nodes.push(node);
    const hasRole = (): boolean =>
      this.first.cluster().members.some((each) => each.name === name && each.role === role);
    await until(hasRole, { what: `${name} is a ${role}` });
    return node;
  }

  async close(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.close({ drainTimeoutMs: 0 })));
    rmSync(this.directory, { recursive: true, force: true });
  }
}
