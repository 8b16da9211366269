/** The one cluster of processes in `npm test`, used through the command line. */
import { expect, test } from 'vitest';

import { kvorum } from '../support/cli.ts';
import { Cluster } from '../support/processes/node-cluster.ts';

test('a write to three processes is still there after the leader is killed', async () => {
  const cluster = await Cluster.start();
  const leader = await cluster.leader();
  const env = { KVORUM_ENDPOINTS: cluster.nodes.map(({ url }) => url).join(','), KVORUM_TIMEOUT: '60s' };
  expect(await kvorum(['put', 'orders/1', 'paid'], { env })).toMatchObject({ code: 0 });

  await leader.kill('SIGKILL');
  expect(await cluster.leader()).not.toBe(leader);
  expect(await kvorum(['get', 'orders/1'], { env })).toMatchObject({ code: 0, stdout: 'paid' });
  const locked = await kvorum(['lock', 'orders/1', '--', process.execPath, '-p', 'process.env.KVORUM_FENCE'], { env });
  expect(locked).toMatchObject({ code: 0, stdout: expect.stringMatching(/^\d+\n$/u) });
});
