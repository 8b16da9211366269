/** Tests `kvorum cells`, and `connectCells` over sockets, with cells of one node each. */
import { writeFile } from 'node:fs/promises';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import type { CellsStatus } from '../../cmd/cells/cells-status.ts';
import { accessOf } from '../../src/api/access.ts';
import { connectCells } from '../../src/client/index.ts';
import { startNode, type EmbeddedNode } from '../../src/index.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const SECRET = 'correct horse battery';
const NOBODY = 'http://127.0.0.1:1';

const directory = suiteDirectory();
const nodes: EmbeddedNode[] = [];
/** Cells 0 and 1 of a set, and a cluster that is no cell. */
let a: string, b: string, plain: string;

async function start(name: string): Promise<string> {
  const node = await startNode({ dataDir: path.join(directory, name), secret: SECRET, http: { port: 0 } });
  nodes.push(node);
  await vi.waitUntil(() => node.readiness().ready, { timeout: 30_000 });
  return node.url!;
}

const cells = (...args: string[]): Promise<Ended> => inProcess(['cells', ...args], { KVORUM_TIMEOUT: '30s' });

async function healthOf(...args: string[]): Promise<[code: number, ...rows: string[]]> {
  const { code, stdout } = await cells('status', ...args, '-o', 'json');
  return [code, ...(JSON.parse(stdout) as CellsStatus).cells.map(({ index, health }) => `${index} ${health}`)];
}

beforeAll(async () => {
  [a, b, plain] = await Promise.all([start('a'), start('b'), start('plain')]);
  const { code, stderr } = await cells('init', a, b);
  if (code !== 0) throw new Error(stderr);
});
afterAll(async () => {
  await Promise.all(nodes.map((node) => node.close()));
});

test('a second init, in another order, changes nothing and prints the variable', async () => {
  const { code, stdout } = await cells('init', b, a);
  expect(code).toBe(0);
  expect(stdout).toMatch(new RegExp(`0 +${a} +unchanged\n1 +${b} +unchanged\n\nexport KVORUM_CELLS='${a};${b}'\n$`));
});

test('init refuses a wrong list, and writes no record', async () => {
  const refusals: readonly (readonly [readonly string[], number, string])[] = [
    [[plain], 2, 'at least 2 cells'],
    [[plain, plain], 2, 'are the same cluster'],
    [[`${a},${plain}`, b], 2, 'are different clusters'],
    [[a, b, plain], 2, 'the number of cells cannot change'],
    [[a, plain], 2, `${plain} is no cell of set`],
    [[plain, NOBODY], 5, NOBODY],
    [[plain, 'ftp://x'], 2, 'is not a list of URLs'],
    [['--cells', '2'], 2, 'is a number'],
    [[], 2, 'no cells were given'],
  ];
  for (const [args, code, message] of refusals) {
    expect(await cells('init', ...args)).toEqual({ code, stdout: '', stderr: expect.stringContaining(message) });
  }
  expect((await inProcess(['get', '_kvorum/cell', '--endpoints', plain])).code).toBe(3);
});

test('status has a line for each cell, the worst first', async () => {
  expect(await healthOf(b, a)).toEqual([0, '0 ok', '1 ok']);
  expect(await healthOf(a, `${b},${NOBODY}`)).toEqual([0, '1 degraded', '0 ok']);
  expect(await healthOf(a, NOBODY)).toEqual([5, '1 down', '0 ok']);
  expect(await healthOf(b)).toEqual([2, '0 missing', '1 ok']);
  expect(await healthOf(a, plain)).toEqual([2, 'null refused', '0 ok']);
  expect(await healthOf(NOBODY, NOBODY)).toEqual([5, 'null down', 'null down']);
});

test('`status --cells` takes the list from the flag, the variable or the config file', async () => {
  const table =
    /^set \w+ of 2 cells\n\nCELL +ENDPOINT +LEADER +MEMBERS +REVISION +HEALTH\n0 .* 1\/1 +\d+ +ok\n1 .*ok\n$/u;
  const KVORUM_CELLS = `\uFEFF"${a} ; ${b};"\r\n`;
  const config = path.join(directory, 'config.json');
  await writeFile(config, JSON.stringify({ cells: [[a], [b]] }));
  expect((await inProcess(['status', '--cells', `${a};${b}`])).stdout).toMatch(table);
  expect((await inProcess(['status', '--cells'], { KVORUM_CELLS, KVORUM_ENDPOINTS: plain })).stdout).toMatch(table);
  expect((await inProcess(['status'], { KVORUM_CELLS })).stdout).toMatch(table);
  expect((await inProcess(['status', '--cells', '--config', config])).stdout).toMatch(table);
  expect((await inProcess(['status', '--endpoints', a], { KVORUM_CELLS })).stdout).toMatch(/^cluster \d+/u);
  expect(await inProcess(['status', '--cells'])).toMatchObject({
    code: 2,
    stderr: expect.stringMatching(/KVORUM_CELLS/u),
  });
});

test('`cells of` prints the endpoints of the cell in which a program stores a name', async () => {
  vi.stubEnv('KVORUM_CELLS', `${b};${a}`);
  const set = await connectCells().finally(() => void vi.unstubAllEnvs());
  onTestFinished(() => set.close());
  for (const name of ['a', 'customer-42', 'zoé']) {
    await set.of(name).put(name, 'here');
    const { stdout } = await cells('of', name, '--cells', `${a};${b}`);
    expect((await inProcess(['get', name, '--endpoints', stdout])).stdout).toBe('here');
  }
});

test('a command for one cluster does not take all cells silently', async () => {
  const { code, stderr } = await inProcess(['get', 'a', '--endpoints', `${a};${b}`]);
  expect({ code, stderr }).toEqual({ code: 2, stderr: expect.stringContaining('has several cells') });
  // If the variable were ignored, the missing argument would end the command before any call.
  const { stderr: refusal } = await inProcess(['shards', 'list', '--all'], { KVORUM_CELLS: `${a};${b}` });
  expect(refusal).toContain('KVORUM_CELLS is set, but this command calls only one cluster');
});

test('with KVORUM_CELLS and --cluster, a token is signed, but no policy goes to the default endpoints', async () => {
  const secretFile = path.join(directory, 'secret');
  writeFileSync(secretFile, 'a secret of sixteen bytes or more', { mode: 0o600 });
  const access = (...args: string[]) =>
    inProcess(['access', ...args, '--secret-file', secretFile, '--cluster', '42'], { KVORUM_CELLS: `${a};${b}` });
  expect(await access('token', 'root')).toMatchObject({ code: 0, stdout: expect.stringMatching(/^kva/u) });
  // If the variable were ignored, the missing file would end the command before any call.
  expect((await access('apply', path.join(directory, 'missing.json'))).stderr).toContain('KVORUM_CELLS is set');
});

test('a restored cell keeps its place, and is refused beside its original', async () => {
  const file = path.join(directory, 'b.kvorum');
  await inProcess(['snapshot', 'save', file, '--endpoints', b]);
  await inProcess(['snapshot', 'restore', file, '--data-dir', path.join(directory, 'copy')]);
  const copy = await start('copy');
  expect(await healthOf(a, copy)).toEqual([0, '0 ok', '1 ok']);
  expect((await cells('init', a, copy)).code).toBe(0);
  for (const list of [
    [a, [b, copy]],
    [a, b, copy],
  ]) {
    await expect(connectCells(list)).rejects.toMatchObject({
      code: 'ERR_CONFIG',
      message: expect.stringContaining(`${copy} and ${b} are two copies of cell 1`),
    });
  }

  expect((await cells('forget', copy)).stderr).toContain('confirm with --yes');
  expect((await cells('forget', copy, '--yes')).stdout).toMatch(/removed \{"set":"\w+","index":1,"count":2/u);
  expect(await healthOf(a, copy)).toEqual([2, 'null refused', '0 ok']);
  await nodes.at(-1)!.put('earlier', 'x');
  expect(await cells('init', a, copy, '--replace-lost')).toEqual({
    code: 0,
    stdout: expect.stringMatching(new RegExp(`1 +${copy} +new`)),
    stderr: expect.stringMatching(/^kvorum: warning: cell 1 .* has \d+ keys? already/u),
  });
});

test('narrow access tokens, one for each cell and in any order, open the cells', async () => {
  const urls = [await start('c'), await start('d')];
  await cells('init', ...urls);
  const guarded = nodes.slice(-2);
  const tokens: string[] = [];
  for (const node of guarded) {
    await accessOf(node)!.apply({ enforce: true, principals: { orders: { write: ['orders/'] } } });
    tokens.unshift((await accessOf(node)!.createToken('orders')).token);
  }
  const token = tokens.join('\n');
  const peerPorts = guarded.map((node) => `kvorum://${node.cluster().members[0]!.addresses[0]}`);
  for (const list of [urls, peerPorts]) {
    await using set = await connectCells(list, { token, discover: true });
    for (const client of set.all) await client.put('orders/1', 'paid');
    await expect(set.all[0]!.get('_kvorum/cells')).rejects.toMatchObject({ code: 'ERR_FORBIDDEN' });
  }
  expect((await inProcess(['cells', 'status', ...urls], { KVORUM_HTTP_TOKEN: token })).code).toBe(0);
  await expect(connectCells(urls, { token: tokens[1]! })).rejects.toMatchObject({
    code: 'ERR_UNAUTHENTICATED',
    message: expect.stringContaining(urls[1]!),
  });
  await expect(connectCells(urls, { token: `${tokens[1]}\n${tokens[1]}` })).rejects.toThrow(`${urls[1]} accepts none`);
});
