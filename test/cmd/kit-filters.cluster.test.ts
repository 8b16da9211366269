/** Tests the filters of `kvorum kit runs` and of the repairs against a real node. */
import { afterAll, beforeAll, expect, test } from 'vitest';

import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { NonRetryableError, service, type Service } from '../../src/kit/index.ts';
import { until } from '../../src/lab/until.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const directory = suiteDirectory();
let node: EmbeddedNode;
let shop: Service;

beforeAll(async () => {
  node = await startNode({ dataDir: directory, http: { port: 0 } });
  shop = service('shop', { cluster: node.url!, onError: () => undefined });
  const pay = shop.flow(
    'pay',
    async (run, _customer: string) => {
      await run.report({ phase: 'dunning\u001B[2J' });
      if (run.id.startsWith('bad')) throw new NonRetryableError('declined');
      await run.waitFor('paid');
    },
    { tags: (customer) => ({ customer }) },
  );
  shop.flow('batch', (run) =>
    run.children(
      'all',
      pay,
      ['bad-c', 'open-c'].map((id) => ({ id, input: 'cy\u001B[2J' })),
    ),
  );
  await shop.start();
  await shop.startRun({ name: 'batch' }, 'night', null);
  for (const id of ['bad-ann', 'open-ann', 'bad-bob', 'open-bob']) await shop.startRun(pay, id, id.slice(-3));
  const countOf = async (state: 'failed' | 'waiting'): Promise<number> => (await shop.runs({ state })).runs.length;
  await until(async () => (await countOf('failed')) === 3 && (await countOf('waiting')) === 4, { what: 'all runs' });
});
afterAll(async () => {
  await shop.close();
  await node.close({ drainTimeoutMs: 0 });
});

function kit(line: string): Promise<Ended> {
  return inProcess(['kit', ...line.split(' ')], { KVORUM_ENDPOINTS: node.url!, KVORUM_TIMEOUT: '20s' });
}

async function answerOf(line: string): Promise<{ readonly ids: string[]; readonly nextCursor: string | null }> {
  const { runs, nextCursor } = JSON.parse((await kit(`${line} -o json`)).stdout) as {
    runs: { id: string }[];
    nextCursor: string | null;
  };
  return { ids: runs.map(({ id }) => id).toSorted(), nextCursor };
}

test.each([
  ['--tag customer=ann', ['bad-ann', 'open-ann']],
  ['--tag customer=ann --state failed', ['bad-ann']],
  ['--tag customer=ann --tag plan=pro', []],
  ['--tag customer=', []],
  ['--id-prefix open-b', ['open-bob']],
  ['--all --id-prefix bad --since 1h', ['bad-ann', 'bad-bob', 'bad-c']],
  ['--until 1h', []],
])('runs %s lists %j', async (filter, ids) => {
  expect((await answerOf(`runs shop ${filter}`)).ids).toEqual(ids);
});

test('a page names the cursor of the next page', async () => {
  const line = 'runs shop --tag customer=bob --limit 1';
  const first = await answerOf(line);
  expect((await kit(line)).stderr).toBe(`there are more runs: add --cursor ${first.nextCursor}\n`);
  const second = await answerOf(`${line} --cursor ${first.nextCursor}`);
  expect([[...first.ids, ...second.ids].toSorted(), second.nextCursor]).toEqual([['bad-bob', 'open-bob'], null]);
});

test('lists and the look-up show tags, progress and ended children, without control characters', async () => {
  for (const line of ['runs shop', 'runs shop --all']) {
    const { stdout } = await kit(line);
    expect(stdout).toMatch(/ TAGS +PROGRESS +REASON\n/u);
    expect(stdout).toMatch(/^pay +open-ann +waiting .* customer=ann +\{"phase":"dunning/mu);
    expect(stdout).toMatch(/^batch +night .* 2 children: 1 ended /mu);
    expect(stdout).not.toContain('\u001B');
  }
  expect((await kit('run shop pay bad-ann')).stdout).toMatch(/^tags +customer=ann\nprogress +\{"phase"/mu);
  expect((await kit('run shop batch night')).stdout).toContain('2 children: 1 ended');
});

test.each([
  'runs shop --tag ann',
  'runs shop --cursor x',
  'cancel shop --yes --tag =ann',
  'cancel shop --yes --tag a=1 --tag a=2',
  'cancel shop pay open-ann --tag customer=bob',
])('%s is refused', async (line) => expect((await kit(line)).code).toBe(2));

test('a repair of several runs concerns only those with the tag', async () => {
  expect((await answerOf('cancel shop --tag customer=ann --yes')).ids).toEqual(['open-ann']);
  expect((await answerOf('restart shop --tag customer=bob --failed --yes')).ids).toEqual(['bad-bob']);
  expect((await kit('restart shop --tag customer=ann --failed --until 1h --yes')).code).toBe(3);
  expect((await answerOf('runs shop --state waiting --flow pay')).ids).toEqual(['open-bob', 'open-c']);
});
