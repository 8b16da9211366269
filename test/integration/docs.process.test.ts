/** Runs the TypeScript of the documents as printed, with a real cluster and other ports. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { until } from '../../src/lab/until.ts';
import { inProcess } from '../support/in-process-cli.ts';
import { canRun, program } from '../support/needs.ts';
import { assertMatchesSample, sampleOf } from '../support/pages.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { blocks, exampleDirectory, ported, ROOT } from './doc-examples.ts';

const PAGES = [
  'README.md',
  'docs/coordinate/transactions.md',
  'docs/coordinate/keys-and-watches.md',
  'docs/coordinate/locks.md',
  'docs/coordinate/service-discovery.md',
];

const TUTORIAL = 'docs/workflows/tutorial.md';

/** With `beforeCtrlC`, the program is interrupted when that function has ended. */
async function run(
  directory: string,
  code: string,
  env: Readonly<Record<string, string>> = {},
  beforeCtrlC?: () => Promise<unknown>,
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
  const closed = once(child, 'close') as Promise<[number | null]>;
  await beforeCtrlC?.().finally(() => child.kill('SIGINT'));
  const [exit] = await closed;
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
  const [first, ...later] = blocks(TUTORIAL, 'ts');
  expect(await run(directory, first!.code, {})).toMatchObject({
    code: 0,
    output: expect.stringContaining('order-1: done'),
  });
  // Only a shared cluster can tell when the run sleeps.
  const programs = [{ ...first!, code: first!.code.replace("'own'", 'process.env.KVORUM_ENDPOINTS') }, ...later];
  const isSleeping = async (): Promise<boolean> =>
    /^state +waiting/mu.test((await inProcess(['kit', 'run', 'orders', 'checkout', 'order-1'], env)).stdout);
  const interrupted = await run(directory, programs[0]!.code, env, () => until(isSleeping, { what: 'the run sleeps' }));
  const outputs: string[] = [];
  // The text also says what the first and the third program print when they run again.
  for (const { line, code } of [programs[0]!, ...programs, programs[2]!]) {
    const { code: exit, output } = await run(directory, code, env);
    expect(exit, `${TUTORIAL}:${line} ended with ${exit}:\n${output}`).toBe(0);
    outputs.push(output);
  }
  const [resumed = '', finished = '', failure = '', transaction = '', recorded = '', events = ''] = outputs;
  const wordsOf = (output: string): string => output.match(/(?<=^order-1: )\w+/gmu)!.join(', ');
  assertMatchesSample(
    `${wordsOf(interrupted.output)}, Ctrl-C\n${wordsOf(resumed)}\n${wordsOf(finished)}`,
    // Each command has its output as a comment, and an explanation may follow a colon.
    sampleOf(TUTORIAL, 'Ctrl-C').replaceAll(/^.*# |:.*/gmu, ''),
  );
  expect(interrupted.output).toContain('charged 1290');
  const [, comment = ''] = /error\.message\); \/\/ (.+)/u.exec(programs[1]!.code)!;
  assertMatchesSample(failure, comment.replaceAll(', ', '\n'));
  expect(outputs.at(-1)).toContain('the run order-3 of checkout has finished');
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
