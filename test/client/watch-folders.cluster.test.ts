/** The folders of a watch reach the node over each kind of connection. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { connect } from '../../src/client/index.ts';
import { FOLDERS } from '../../src/client/watch.ts';
import { startNode } from '../../src/index.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const secret = 'correct horse battery';

test.each(['http', 'kvorum'])('a scoped watch over %s gets its folders, and progress for the others', async (via) => {
  const node = await startNode({ dataDir: testDirectory(), secret, listen: '127.0.0.1:0', http: { port: 0 } });
  onTestFinished(() => node.close());
  await vi.waitUntil(() => node.readiness().ready, { timeout: 30_000 });
  const root =
    via === 'http' ? connect(node.url!) : connect(`kvorum://${node.cluster().members[0]!.addresses[0]!}`, { secret });
  onTestFinished(() => root.close());
  const client = root.scoped('shop/');
  const options = { prefix: 'w/', progress: true, [FOLDERS]: '1,20' };
  const watch = client.watch(options);
  await watch.ready();
  for (const key of ['w/1/a', 'w/2/a', 'w/20/a']) await client.put(key, '');
  const last = await client.put('w/3/a', '');
  const keys: string[] = [];
  for await (const { revision, events } of watch) {
    keys.push(...events.map(({ key }) => key));
    if (revision >= last.revision) break;
  }
  expect(keys).toEqual(['w/1/a', 'w/20/a']);
});
