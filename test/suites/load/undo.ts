/**
 * Shows that a million deleted keys come back: `node test/suites/load/undo.ts [history]
 * [snapshot]`, with `--keys N` for another number. Needs Linux.
 *
 * Three members with the default limits hold binary keys and values. One key is written after the
 * deletion, and one during the undo. The command is killed after a third, and repeated.
 */
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { MAX_PAGE, MAX_TXN_OPERATIONS } from '../../../src/api/limits.ts';
import { bytes, connect, put } from '../../../src/client/index.ts';
import { Cluster } from '../../support/processes/node-cluster.ts';
import { until } from '../../../src/lab/until.ts';
import { spawnBound } from '../../support/processes/bound-child.ts';
import { builtProgram } from './built-program.ts';
import { mebibytes, printTable, seconds } from './table.ts';

const SOURCES = ['history', 'snapshot'];
const PREFIX = 'data/';
const LATER = Buffer.from('written later');
/** Limit on the memory of the command without mapped files, at any number of keys. */
const MAX_BYTES = 256 * 2 ** 20;
/** A command that runs for longer must show its progress. */
const SILENT_MS = 10_000;
/** Wait before the undo: longer than the leader keeps a large revision for watches. */
const WAIT_MS_OF_KEY = 0.035;

const { values, positionals } = parseArgs({
  options: { keys: { type: 'string', default: '1000000' } },
  allowPositionals: true,
});
const keys = Number(values.keys);
if (!Number.isSafeInteger(keys) || keys < 10 || positionals.some((source) => !SOURCES.includes(source))) {
  throw new RangeError('usage: node test/suites/load/undo.ts [history] [snapshot] [--keys N], with at least 10 keys');
}
if (process.platform !== 'linux') throw new RangeError('the drill reads /proc, so it needs Linux');
const PROGRAM = builtProgram();

/** Keys sort by their number, and are not UTF-8. */
function keyOf(number: number): Buffer {
  const key = Buffer.from(`${PREFIX}\xff0000`, 'latin1');
  key.writeUInt32BE(number, key.length - 4);
  return key;
}

function valueOf(number: number): Buffer {
  return Buffer.alloc(number % 65, keyOf(number).subarray(PREFIX.length));
}

interface Ended {
  readonly stdout: string;
  readonly lines: readonly string[];
  readonly tookMs: number;
  readonly peakBytes: number;
}

/** Runs a command, and kills it when `interruption` resolves. Rejects if the command fails. */
async function kvorum(cluster: Cluster, args: readonly string[], interruption?: Promise<void>): Promise<Ended> {
  const env = {
    PATH: process.env['PATH'],
    KVORUM_ENDPOINTS: cluster.urls.join(),
    KVORUM_TIMEOUT: '60s',
    XDG_CACHE_HOME: cluster.directory,
  };
  const child = spawnBound([process.execPath, PROGRAM, ...args], { env, stdio: ['ignore', 'pipe', 'pipe'] });
  const [fromMs, lines] = [Date.now(), [] as string[]];
  let [stdout, peakBytes] = ['', 0];
  child.stdout!.on('data', (chunk: Buffer) => (stdout += chunk.toString()));
  createInterface(child.stderr!).on('line', (line) => {
    lines.push(line);
    if (!line.startsWith(' ')) console.log(`  ${line}`);
  });
  const sampler = setInterval(() => {
    const kibibytes = /^RssAnon:\s*(\d+)/mu.exec(readFileSync(`/proc/${child.pid}/status`, 'utf8'))?.[1];
    peakBytes = Math.max(peakBytes, 1024 * Number(kibibytes ?? 0));
  }, 20);
  child.once('exit', () => clearInterval(sampler));
  const closed = once(child, 'close');
  await Promise.race([closed, interruption?.then(() => void child.kill('SIGKILL')) ?? closed]);
  await closed;
  if (child.exitCode !== 0 && !child.killed) throw new Error(`kvorum ${args.join(' ')}: ${lines.at(-1)}`);
  console.log(`kvorum ${args.join(' ')}: ${child.killed ? 'killed' : stdout.trim()}`);
  return { stdout, lines, tookMs: Date.now() - fromMs, peakBytes };
}

/** Returns a row of the report, and adds to `failures`. */
async function drill(source: string, failures: string[]): Promise<string[]> {
  await using stack = new AsyncDisposableStack();
  // Other work on the machine must not cause an election.
  const spec = { args: ['--election-timeout', '10s'] };
  const cluster = stack.adopt(await Cluster.create(spec), (each) => each.destroy());
  for (const node of cluster.nodes) node.entry = PROGRAM;
  await cluster.startAll();
  const client = stack.use(connect((await cluster.leader()).url, { timeout: '60s' })).with(bytes);

  let filled = 0;
  const fill = async (): Promise<void> => {
    while (filled < keys) {
      const length = Math.min(MAX_TXN_OPERATIONS, keys - filled);
      await client.txn({ then: Array.from({ length }, () => put(keyOf(filled), valueOf(filled++))) });
    }
  };
  await Promise.all(Array.from({ length: 8 }, fill));
  const file = path.join(cluster.directory, 'backup.kvorum');
  if (source === 'snapshot') await kvorum(cluster, ['snapshot', 'save', file]);

  const { lines } = await kvorum(cluster, ['del', '--prefix', PREFIX]);
  const later = new Set([keys >> 1, keys - 1]);
  const { revision } = await client.put(keyOf(keys >> 1), LATER);
  if (source === 'history') await sleep(WAIT_MS_OF_KEY * keys);
  else await client.compact(revision);
  const printed = lines[0]!.split(' ').slice('to undo: kvorum'.split(' ').length);
  const undo = [...(source === 'history' ? printed : ['undo', '--prefix', PREFIX, '--snapshot', file]), '--yes'];

  const isBack = async (number: number): Promise<void> => {
    const options = { what: `the return of key ${number}`, timeoutMs: 600_000 };
    await until(async () => (await client.get(keyOf(number))) !== null, options);
  };
  const interruption = isBack(0).then(async () => {
    await client.put(keyOf(keys - 1), LATER);
    await isBack(Math.floor(keys / 3));
  });
  const runs = [await kvorum(cluster, undo, interruption)];
  await interruption;
  runs.push(await kvorum(cluster, undo));

  let [found, wrong] = [0, 0];
  for (let cursor: string | null | undefined; cursor !== null;) {
    const page = await client.list({ prefix: PREFIX, limit: MAX_PAGE, cursor });
    for (const { keyBytes, value } of page.entries) {
      if (!keyOf(found).equals(keyBytes) || !(later.has(found) ? LATER : valueOf(found)).equals(value)) wrong++;
      found++;
    }
    cursor = page.nextCursor;
  }
  const peakBytes = Math.max(...runs.map((run) => run.peakBytes));
  const progressOf = (run: Ended): number => run.lines.filter((line) => /: [\d.]+ (?:\w+ )?of \d/u.test(line)).length;
  const problems = {
    [`${found} of ${keys} keys exist, and ${wrong} are wrong`]: found !== keys || wrong > 0,
    [`the command took ${mebibytes(peakBytes)}`]: peakBytes > MAX_BYTES,
    'the command showed no progress': runs.some((run) => run.tookMs > SILENT_MS && progressOf(run) === 0),
    'the command left a file': readdirSync(path.join(cluster.directory, 'kvorum/undo')).length > 0,
  };
  for (const [problem, holds] of Object.entries(problems)) if (holds) failures.push(`${source}: ${problem}`);
  const progress = progressOf(runs[0]!) + progressOf(runs[1]!);
  return [
    source,
    String(found - wrong),
    ...runs.map(({ tookMs }) => seconds(tookMs)),
    mebibytes(peakBytes),
    String(progress),
  ];
}

const failures: string[] = [];
const rows = [['SOURCE', 'RIGHT KEYS', 'UNTIL THE KILL', 'REPETITION', 'MEMORY', 'LINES OF PROGRESS']];
for (const source of positionals.length > 0 ? positionals : SOURCES) rows.push(await drill(source, failures));
printTable(rows);
for (const failure of failures) console.error(`FAILED: ${failure}`);
process.exitCode = failures.length === 0 ? 0 : 1;
