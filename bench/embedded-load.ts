/**
 * Node that is embedded in a load program, and sets no flags of V8:
 * `node bench/embedded-load.ts '{"name":"n1",…}'`. A request to the control address makes the node
 * the leader, and runs the load of `client-load.ts` or `shape-load.ts` on `node.client()`.
 */
import { bytes, type Client } from '../src/client/index.ts';
import { startNode } from '../src/index.ts';
import { callersOf, type CallerOptions } from './client-load.ts';
import { addressOf, serveControl } from './control-server.ts';
import { runShape } from './shape-load.ts';
import type { Shape } from './shape-table.ts';

export interface EmbeddedLoadOptions {
  readonly name: string;
  readonly dataDir: string;
  readonly listen: string;
  readonly initialCluster: Readonly<Record<string, string>>;
  readonly secret: string;
  /** HOST:PORT of the HTTP API. */
  readonly http: string;
  /** HOST:PORT of the control address; null for a node that runs no load. */
  readonly control: string | null;
}

const { http, control, ...options } = JSON.parse(process.argv[2] ?? '') as EmbeddedLoadOptions;
const node = await startNode({ ...options, http: addressOf(http) });

async function asLeader(run: (client: Client<Uint8Array>) => Promise<object>): Promise<object> {
  // Users who need speed would do the same, because a local leader is the fastest.
  if (node.cluster().leader !== node.name) await node.transferLeadership(node.name);
  const client = node.client().with(bytes);
  const result = await run(client);
  await client.close();
  return result;
}

if (control !== null) {
  serveControl(control, {
    '/load': (callers, measuring) => asLeader((client) => callersOf(client, callers as CallerOptions, measuring)),
    '/shape': (shape) => asLeader((client) => runShape(client, shape as Shape)),
  });
}
