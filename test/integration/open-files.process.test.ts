/** Callers that leak connections take no file that a member needs for its store or its peers. */
import { readFileSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';

import { connect } from '../../src/client/index.ts';
import { fileSharesOf } from '../../src/node/platform/machine/open-files.ts';
import { Wire } from '../support/http/wire.ts';
import { needs } from '../support/needs.ts';
import { Cluster, STABLE } from '../support/processes/node-cluster.ts';

const FILES = 256;

test('a member whose ports are full of leaked connections links to a peer, and writes', needs('linux'), async () => {
  const wrap = (): string[] => ['sh', '-c', `ulimit -n ${FILES} && exec "$@"`, 'sh'];
  const cluster = await Cluster.start({ nodes: 2, args: STABLE, wrap });
  const [full, peer] = [cluster.node('n1'), cluster.node('n2')];
  const secret = readFileSync(cluster.secretFile, 'utf8').trim();
  const callAsNewClient = (timeout: string): Promise<unknown> => {
    const client = connect(`kvorum://127.0.0.1:${full.peerPort}`, { secret, timeout });
    onTestFinished(() => client.close());
    return client.get('a');
  };
  await Promise.all(Array.from({ length: fileSharesOf(FILES).clients }, () => callAsNewClient('30s')));
  await expect(callAsNewClient('1s')).rejects.toMatchObject({ code: expect.stringMatching(/OVERLOADED|TIMEOUT/u) });
  for (let count = 0; count < FILES; count++) {
    const wire = new Wire(full.httpPort);
    wire.write('GET /v1/watch?from=1 HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n');
    await wire.until(({ received }) => received !== '');
  }

  await peer.kill('SIGKILL');
  await cluster.startAll();
  const writer = connect(full.url, { timeout: '30s' });
  onTestFinished(() => writer.close());
  // More than the write buffer of LevelDB, which then opens new files.
  for (let count = 0; count < 10; count++) await writer.put(`k${count}`, 'x'.repeat(1_000_000));
  expect([await writer.get('k9').then((entry) => entry !== null), full.alive]).toEqual([true, true]);
});
