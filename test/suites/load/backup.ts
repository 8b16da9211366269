/**
 * Backs up 2 GiB to a real server of S3, and restores them: `node test/suites/load/backup.ts`, with
 * `--mib N` for another size. Needs Linux and SeaweedFS.
 *
 * The prefix has characters that a signature must encode, a file of the operator, an older backup,
 * and an interrupted upload. A client writes while the backup runs.
 */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, rmSync } from 'node:fs';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { bytes, connect } from '../../../src/client/index.ts';
import { BucketRepository } from '../../../src/node/backup/repository/bucket-repository.ts';
import { PART_BYTES } from '../../../src/node/backup/repository/bucket-upload.ts';
import { Cluster } from '../../support/processes/node-cluster.ts';
import { until } from '../../../src/lab/until.ts';
import { spawnBound } from '../../support/processes/bound-child.ts';
import { KEYS } from '../../support/s3/aws-variables.ts';
import { startSeaweed } from '../../support/s3/seaweed-server.ts';
import { builtProgram } from './built-program.ts';
import { mebibytes, milliseconds, printTable, seconds } from './table.ts';

const MIB = 2 ** 20;
const PREFIX = "cell 1/zoé+&<a>'%41";
/** Limits on the memory without mapped files, at any size: of the member, and of a command. */
const MAX_MEMBER_BYTES = 384 * MIB;
const MAX_COMMAND_BYTES = 256 * MIB;
const TIMEOUT_MS = 1_800_000;

const mib = Number(parseArgs({ options: { mib: { type: 'string', default: '2048' } } }).values.mib);
if (!Number.isSafeInteger(mib) || mib < 10)
  throw new RangeError('usage: node test/suites/load/backup.ts [--mib N], N >= 10');
if (process.platform !== 'linux') throw new RangeError('the drill reads /proc, so it needs Linux');
const PROGRAM = builtProgram();

await using stack = new AsyncDisposableStack();
const s3 = stack.adopt(await startSeaweed(), (server) => server.stop());
const cluster = stack.adopt(await Cluster.create({ nodes: 1, args: ['--quota', '0'] }), (each) => each.destroy());
const member = cluster.node('n1');
member.entry = PROGRAM;
Object.assign(member.env, s3.variables);
const client = stack.use(connect(member.url, { timeout: '60s' })).with(bytes);
const to = `s3://${s3.bucket}/${PREFIX}`;
const rows = [['STEP', 'TIME', 'MEMORY']];

/** Adds a row with the peak memory of a process during `work`, and checks it. */
async function measured<T>(step: string, pid: number, maxBytes: number, work: Promise<T>): Promise<T> {
  const fromMs = performance.now();
  let peakBytes = 0;
  const sampler = setInterval(() => {
    const kibibytes = /^RssAnon:\s*(\d+)/mu.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1];
    peakBytes = Math.max(peakBytes, 1024 * Number(kibibytes ?? 0));
  }, 20);
  const result = await work.finally(() => clearInterval(sampler));
  rows.push([step, seconds(performance.now() - fromMs), mebibytes(peakBytes)]);
  assert.ok(peakBytes <= maxBytes, `${step} took ${mebibytes(peakBytes)}`);
  return result;
}

/** Runs a command, and returns all its output. `step`: the row for its memory. */
async function kvorum(args: readonly string[], { step = '', variables = {}, code = 0 } = {}): Promise<string> {
  const env = { ...s3.variables, ...variables, KVORUM_ENDPOINTS: member.url, XDG_CACHE_HOME: cluster.directory };
  const child = spawnBound([process.execPath, PROGRAM, ...args], { env, stdio: ['ignore', 'pipe', 'pipe'] });
  const [exited, ...outputs] = [once(child, 'exit'), text(child.stdout!), text(child.stderr!)];
  await (step === '' ? exited : measured(step, child.pid!, MAX_COMMAND_BYTES, exited));
  const output = (await Promise.all(outputs)).join('');
  console.log(`kvorum ${args.join(' ')}: ${output.trim()}`);
  assert.equal(child.exitCode, code);
  for (const key of Object.values({ ...KEYS, ...variables })) assert.ok(!output.includes(key), 'a key is shown');
  return output;
}

await member.restart();
const { clusterId } = await client.cluster();
const value = randomBytes(MIB);
let filled = 0;
const fill = async (): Promise<void> => {
  while (filled < mib) await client.put(`large/${filled++}`, value);
};
await Promise.all(Array.from({ length: 4 }, fill));
await member.stop();

Object.assign(process.env, s3.variables);
const repository = new BucketRepository({ bucket: s3.bucket, key: PREFIX });
const nameOf = (number: number): string => `00000${number}-20260101T000000Z-${clusterId}.kvorum`;
for (const name of ['notes.txt', nameOf(1)]) await (await repository.create(name)).finish();
await (await repository.create(nameOf(2))).write(Buffer.alloc(PART_BYTES + 1));

await member.restart(['--backup-to', to, '--backup-keep', '1']);
let slowestMs = 0;
const isStored = async (): Promise<boolean> => {
  const fromMs = performance.now();
  await client.put('small', Buffer.from('value'));
  slowestMs = Math.max(slowestMs, performance.now() - fromMs);
  return /backup (?:stored|failed)/u.test(member.logs());
};
const backUp = async (): Promise<void> => {
  for (const endMs = performance.now() + TIMEOUT_MS; !(await isStored()) && performance.now() < endMs;) await sleep(50);
};
await measured('scheduled backup', member.pid, MAX_MEMBER_BYTES, backUp());
assert.match(member.logs(), /backup stored/u);
await until(async () => (await repository.leftovers().next()).done, { what: 'the end of the interrupted upload' });
assert.match((await s3.list(PREFIX)).join(), /^(000002-\S+\.kvorum),\1\.sha256,notes\.txt$/u);
for (const key of Object.values(KEYS)) assert.ok(!member.logs().includes(key), 'a key is logged');

await member.kill();
rmSync(member.dataDir, { recursive: true });
await kvorum(['snapshot', 'restore', to, '--data-dir', member.dataDir], { step: 'restore' });
await member.restart();
for (const at of [0, mib - 1]) assert.ok(value.equals((await client.get(`large/${at}`))!.value));

await client.deleteRange({ prefix: 'large/' });
await client.compact((await client.put('config/db', Buffer.from('primary'))).revision);
assert.match(await kvorum(['snapshot', 'save', to, '--timeout', '60s']), /000003-\S+-manual\.kvorum/u);
await client.delete('config/db');
assert.match(await kvorum(['undo', 'config/db', '--snapshot', to, '--yes']), /^restored 1$/mu);
const variables = { AWS_SECRET_ACCESS_KEY: 'another-key' };
assert.match(await kvorum(['snapshot', 'verify', to], { variables, code: 2 }), /403 SignatureDoesNotMatch/u);
assert.match(await kvorum(['snapshot', 'verify', 's3://missing/any'], { code: 2 }), /404 NoSuchBucket/u);

printTable(rows);
console.log(`${mib} MiB of values; the slowest write during the backup took ${milliseconds(slowestMs)}`);
