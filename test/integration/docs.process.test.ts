/** Runs the TypeScript of the documents as printed, with a real cluster and other ports. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { canRun, program } from '../support/needs.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { blocks, exampleDirectory, ported, ROOT } from './doc-examples.ts';

const PAGES = [
  'README.md',
  'docs/coordinate/transactions.md',
  'docs/coordinate/keys-and-watches.md',
  'docs/coordinate/locks.md',
  'docs/coordinate/service-discovery.md',
];

async function run(
  directory: string,
  code: string,
  env: Readonly<Record<string, string>> = {},
): Promise<{ code: number | null; output: string }> {
  const file = path.join(directory, 'example.ts');
  await writeFile(file, code);
  const child = spawn(process.execPath, ['--import', './resolve.mjs', file], {
    cwd: directory,
    env: { ...process.env, ...env },
  });
  let output = '';
  child.stdout.on('data', (chunk: Buffer) => (output += chunk.toString()));
  child.stderr.on('data', (chunk: Buffer) => (output += chunk.toString()));
  const timer = setTimeout(() => child.kill('SIGKILL'), 60_000);
  const [exit] = (await once(child, 'close')) as [number | null];
  clearTimeout(timer);
  return { code: exit, output };
}

test(`the TypeScript blocks of ${PAGES.join(', ')} run, with the output in their comments`, async () => {
  const cluster = await Cluster.start();
  const { directory, remove } = await exampleDirectory();
  onTestFinished(remove);
  // The README exports this variable before its programs.
  const env = { KVORUM_ENDPOINTS: cluster.nodes.map(({ url }) => url).join(',') };
  const all = PAGES.flatMap((page) => blocks(page, 'ts'));
  expect(all.length).toBeGreaterThanOrEqual(PAGES.length);
  for (const { page, line, code } of all) {
    const { code: exit, output } = await run(directory, ported(code, cluster), page === 'README.md' ? env : {});
    expect(exit, `${page}:${line} ended with ${exit}:\n${output}`).toBe(0);
    // Comments after `console.log(x);` with the expected output, if it is constant.
    const told = [...code.matchAll(/^\s*console\.log\(.*\);[ \t]*\/\/ (true|false|null|hello true|shop-1)$/gm)];
    for (const [, what = ''] of told) expect(output.split('\n'), `${page}:${line}`).toContain(what);
  }
});

test('the tutorial of the kit runs, each part with several processes in mind', { timeout: 240_000 }, async () => {
  const cluster = await Cluster.start();
  const { directory, remove } = await exampleDirectory();
  onTestFinished(remove);
  const env = { KVORUM_ENDPOINTS: cluster.nodes.map(({ url }) => url).join(',') };
  const outputs: string[] = [];
  for (const { line, code } of blocks('docs/workflows/tutorial.md', 'ts')) {
    const { code: exit, output } = await run(directory, code, env);
    expect(exit, `docs/workflows/tutorial.md:${line} ended with ${exit}:\n${output}`).toBe(0);
    outputs.push(output);
  }
  const [flow = '', failure = '', transaction = '', recorded = '', events = ''] = outputs;
  expect(flow).toMatch(/reserved[^]*charged 1290[^]*shipped[^]*done/u);
  expect(failure).toMatch(/reserved\nreleased\nthe card was declined/u);
  expect(transaction).toContain("{ id: 'order-3', state: 'paid' }");
  expect(recorded).toContain("{ id: 'declined-1', state: 'failed' }");
  expect(events).toContain('{ total: 1290 }');
});

/** Expected output of each command: the table of parts in how-it-works.md, then the README. */
const PRINTS: readonly (readonly [RegExp, RegExp])[] = [
  [/ member lead /, /n2/],
  [/ member list$/, /HEALTH[^]*alive/],
  [/ dht put /, /^stored on \d nodes?$/m],
  [/ put /, /^revision \d+ \(created\)$/m],
  [/ lock /, /^mine$/m],
  [/ shards create /, /^created$/m],
  [/ status$/, /n1[^]*n2[^]*n3/],
  [/ usage keys$/, /BYTES/],
  [/^curl -X PUT /, /^\{"revision":\d+,"created":true\}$/m],
  [/^curl http/, /^world$/m],
  [/ lock /, /^\d{14,}$/m],
];

test('the commands of the README and of the table of parts have the documented output', async () => {
  const cluster = await Cluster.start();
  const text = readFileSync(path.join(ROOT, 'README.md'), 'utf8');
  const parts = readFileSync(path.join(ROOT, 'docs/concepts/how-it-works.md'), 'utf8');
  const ofParts = [...parts.matchAll(/`src\/\w+` \| `(.+)` \|$/gm)].map(([, words]) => `npm run -s kvorum -- ${words}`);
  const ofBlocks = [...text.matchAll(/^```sh\n([^]*?)^```/gm)]
    .flatMap(([, block = '']) => block.split('\n'))
    .map((line) => line.replace(/\s+#.*$/, '').trim())
    .filter((line) => /^(curl|npm run -s kvorum)/.test(line));
  const lines = [...ofParts, ...ofBlocks];
  expect(lines).toHaveLength(PRINTS.length);
  const env = { ...process.env, KVORUM_ENDPOINTS: cluster.nodes.map(({ url }) => url).join(',') };
  const curl = canRun(program('curl'));
  for (const [index, line] of lines.entries()) {
    if (line.startsWith('curl ') && !curl) continue;
    const [command, printed] = PRINTS[index]!;
    expect(line).toMatch(command);
    const child = spawn('sh', ['-c', `exec ${ported(line, cluster)}`], { cwd: ROOT, env, detached: true });
    let output = '';
    child.stdout.on('data', (chunk: Buffer) => (output += chunk.toString()));
    child.stderr.on('data', (chunk: Buffer) => (output += chunk.toString()));
    const closed = once(child, 'close') as Promise<[number | null]>;
    onTestFinished(() => {
      if (child.exitCode === null && child.signalCode === null) process.kill(-child.pid!, 'SIGKILL');
    });
    const [exit] = await closed;
    expect(exit, `${line} ended with ${exit}:\n${output}`).toBe(0);
    expect(output, line).toMatch(printed);
  }
});
