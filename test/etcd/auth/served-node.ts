/** Starts a node in this process, with a client of etcd's API. Both end with the test. */
import { onTestFinished } from 'vitest';

import type { ServeOptions } from '../../../src/http/options.ts';
import { startNode, type EmbeddedNode, type NodeOptions } from '../../../src/index.ts';
import { testDirectory } from '../../support/temporary-directory.ts';
import { GrpcClient, type Message } from '../compare/grpc-client.ts';

export const SECRET = 'correct horse battery staple';

export interface ServedNode {
  readonly node: EmbeddedNode;
  readonly url: string;
  readonly client: GrpcClient;
}

export async function serveNode(
  options: Partial<NodeOptions> & { readonly http?: ServeOptions } = {},
  token?: string,
): Promise<ServedNode> {
  // A busy machine must not make the node refuse a call.
  const http = { port: 0, maxEventLoopDelayMs: 60_000, ...options.http, ...(token !== undefined && { token }) };
  const node = await startNode({ ...options, dataDir: options.dataDir ?? testDirectory(), http });
  const url = node.url!;
  const client = new GrpcClient(url);
  onTestFinished(async () => {
    client.close();
    await node.close({ drainTimeoutMs: 0 });
  });
  return { node, url, client };
}

/** Makes a call that must succeed. */
export async function must(client: GrpcClient, name: string, request: Message = {}, token?: string): Promise<Message> {
  const answer = await client.call(name, request, token === undefined ? {} : { metadata: { token } });
  if ('error' in answer) throw new Error(`${name} failed: ${JSON.stringify(answer['error'])}`);
  return answer;
}

/** Adds `root` and `alice`, who may use `shop/`, and enables authentication. */
export async function enableAuth(client: GrpcClient): Promise<void> {
  for (const name of ['root', 'alice']) await must(client, 'Auth.UserAdd', { name, password: `planted-${name}` });
  await must(client, 'Auth.RoleAdd', { name: 'shop' });
  const perm = { permType: 'Readwrite', key: 'shop/', range_end: 'shop0' };
  await must(client, 'Auth.RoleGrantPermission', { name: 'shop', perm });
  await must(client, 'Auth.UserGrantRole', { user: 'root', role: 'root' });
  await must(client, 'Auth.UserGrantRole', { user: 'alice', role: 'shop' });
  await must(client, 'Auth.AuthEnable');
}

export async function logIn(client: GrpcClient, name: string, password = `planted-${name}`): Promise<string> {
  return (await must(client, 'Auth.Authenticate', { name, password }))['token'] as string;
}
