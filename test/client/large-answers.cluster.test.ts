/** Real connections report that a large answer is arriving, so that its call is not late. */
import { afterAll, beforeAll, expect, test, vi } from 'vitest';

import { openEndpoints } from '../../src/client/connect.ts';
import type { Attempt } from '../../src/client/transport/api.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { Upstream } from '../../src/node/agent/upstream.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const secret = 'a secret of sixteen bytes or more';
/** Its characters of three bytes are split between the parts of a body. */
const VALUE = '€'.repeat(200_000);
const [directory, agentDirectory] = [suiteDirectory(), suiteDirectory()];
let node: EmbeddedNode;
let address: string;

beforeAll(async () => {
  node = await startNode({ dataDir: directory, secret, listen: '127.0.0.1:0', http: { port: 0 } });
  await node.put('large', VALUE, { contentType: 'text/plain' });
  await node.put('small', 'x');
  address = node.cluster().members[0]!.addresses[0]!;
});

afterAll(() => node.close());

test.each(['http', 'kvorum'])('a client over %s', async (scheme) => {
  const [transport] = openEndpoints([scheme === 'http' ? node.url! : `kvorum://${address}`], { secret }).transports;
  try {
    const attempt: Attempt = { timeoutMs: 10_000, signal: new AbortController().signal, once: null };
    const startMs = performance.now();
    await transport!.list({ prefix: 'small' }, attempt);
    expect(attempt.inflow?.arrivedAt ?? -Infinity).toBeLessThan(startMs);
    const { entries } = await transport!.list({ prefix: 'large' }, attempt);
    expect(attempt.inflow!.arrivedAt).toBeGreaterThan(startMs);
    expect(new TextDecoder().decode((entries[0] as { value: Uint8Array }).value)).toBe(VALUE);
  } finally {
    await transport!.close();
  }
});

test('an agent', async () => {
  const arriving = vi.spyOn(Upstream.prototype, 'arriving');
  const agent = await startNode({
    role: 'agent',
    dataDir: agentDirectory,
    secret,
    listen: '127.0.0.1:0',
    join: [address],
  });
  try {
    await agent.list({ prefix: 'large' });
    expect(arriving).toHaveBeenCalledWith(node.cluster().members[0]!.id);
  } finally {
    arriving.mockRestore();
    await agent.close();
  }
});
