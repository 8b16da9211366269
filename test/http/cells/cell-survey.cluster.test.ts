/** The survey behind `GET /v1/cells`, with servers that answer as the nodes of cells do. */
import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, onTestFinished, test } from 'vitest';

import { CellSurvey, type CellProbe } from '../../../src/http/cells/cell-survey.ts';

const OWN: CellProbe = { set: 'a', index: 0, count: 2, isReady: true };

/** The first part of a path chooses the answer. */
const ANSWERS: Readonly<Record<string, string>> = {
  ready0: JSON.stringify(OWN),
  ready1: JSON.stringify({ ...OWN, index: 1 }),
  late1: JSON.stringify({ ...OWN, index: 1, isReady: false }),
  foreign1: JSON.stringify({ ...OWN, set: 'b', index: 1 }),
  large1: JSON.stringify({ ...OWN, index: 1, padding: 'x'.repeat(5000) }),
  page: '<html>',
  nothing: 'null',
};

async function serve(): Promise<{ readonly base: string; readonly requests: IncomingHttpHeaders[] }> {
  const requests: IncomingHttpHeaders[] = [];
  const server = createServer(({ url = '', headers }, response) => {
    requests.push(headers);
    const name = url.split('/')[1]!;
    if (name === 'moved1') response.writeHead(302, { location: '/ready1/cellz' }).end();
    else if (name === 'dead') response.destroy();
    else response.end(ANSWERS[name]);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  return { base: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, requests };
}

test.each([
  ['ready1,ready1;ready0', 'healthy'],
  ['ready0;dead,ready1', 'degraded'],
  ['ready0;foreign1,ready1', 'degraded'],
  ['ready0;late1,dead', 'down'],
  ['ready0;dead,page,nothing,large1,moved1', 'down'],
  ['ready0;foreign1', 'unknown'],
  ['ready0', 'unknown'],
])('with the nodes %s, cell 1 is %s', async (nodes, state) => {
  const { base } = await serve();
  const survey = new CellSurvey(nodes.split(';').map((cell) => cell.split(',').map((name) => `${base}/${name}`)));
  expect(await survey.states(OWN)).toMatchObject([
    { index: 0, state: 'healthy', nodes: 1, ready: 1, url: `${base}/ready0/` },
    { index: 1, state },
  ]);
});

test('concurrent callers share one request to each node, which has no credentials', async () => {
  const { base, requests } = await serve();
  const survey = new CellSurvey([[`${base.replace('//', '//user:password@')}/ready0`], ['kvorum://127.0.0.1:1']]);
  const [states] = await Promise.all([1, 2, 3].map(() => survey.states(OWN)));
  expect(states).toMatchObject([{ url: `${base}/ready0/` }, { state: 'unknown' }]);
  expect(requests.map(({ authorization }) => authorization)).toEqual([undefined]);
});
