/**
 * Compares the HTTP API of this checkout with that of a commit, for changes that must not alter it.
 * Both versions get the same seeded requests. Their answers and their OpenAPI documents must have
 * the same bytes, and their nodes must get the same arguments. Otherwise the exit code is 1.
 *
 *     node test/http/compare/compare.ts [COMMIT] [--requests 6000] [--seed 1] [--cpu]
 *
 * COMMIT is HEAD by default. `--cpu` also compares the CPU time of three kinds of requests.
 */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { isDeepStrictEqual, parseArgs } from 'node:util';

import { Random } from '../../../src/testing/random.ts';
import { compareCosts } from './request-cost.ts';
import { seededRequest } from './seeded-requests.ts';
import { serveVersion, type ServedVersion } from './served-version.ts';

const ROOT = path.join(import.meta.dirname, '../../..');
const OPENAPI = Buffer.from('GET /openapi.json HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Request-Id: document\r\n\r\n');
/** Differences that are printed; further ones are only counted. */
const MAX_SHOWN = 5;
/** Characters that are printed of a request or an answer. */
const MAX_SHOWN_LENGTH = 1000;

/** Writes the sources of a commit into `directory`. They use the packages of this checkout. */
function checkOut(commit: string, directory: string): void {
  const archive = path.join(directory, 'sources.tar');
  execFileSync('git', ['archive', '--output', archive, commit, 'src', 'package.json'], { cwd: ROOT });
  execFileSync('tar', ['-xf', archive], { cwd: directory });
  symlinkSync(path.join(ROOT, 'node_modules'), path.join(directory, 'node_modules'));
}

/** Returns the calls that the node got since the last time. Undefined options count as absent. */
function takeCalls({ node }: ServedVersion): unknown[] {
  return node.calls.splice(0).map(({ method, args, options }) => {
    const given = Object.entries(options).filter(([name, value]) => name !== 'signal' && value !== undefined);
    return { method, args, options: Object.fromEntries(given) };
  });
}

/** Returns the number of requests with different answers, or with different calls of the node. */
async function compareAnswers(
  before: ServedVersion,
  after: ServedVersion,
  count: number,
  seed: number,
): Promise<number> {
  const random = new Random(seed);
  const statuses = new Map<string, number>();
  let calls = 0;
  let differences = 0;
  for (let i = 0; i < count; i++) {
    const request = seededRequest(random, `r${i}`);
    const old = { answer: await before.ask(request), calls: takeCalls(before) };
    const now = { answer: await after.ask(request), calls: takeCalls(after) };
    const status = old.answer.split(' ')[1] ?? 'waiting';
    statuses.set(status, (statuses.get(status) ?? 0) + 1);
    calls += old.calls.length;
    if (isDeepStrictEqual(old, now) || ++differences > MAX_SHOWN) continue;
    const texts = { request: request.toString(), before: JSON.stringify(old), now: JSON.stringify(now) };
    for (const [title, text] of Object.entries(texts)) console.log(`--- ${title}\n${text.slice(0, MAX_SHOWN_LENGTH)}`);
  }
  const byStatus = [...statuses].map(([status, times]) => `${status}: ${times}`).toSorted();
  console.log(`${count} requests with seed ${seed} (${byStatus.join(', ')}), ${calls} calls of the node`);
  console.log(`${differences} requests differ`);
  return differences;
}

async function isSameDocument(before: ServedVersion, after: ServedVersion): Promise<boolean> {
  const [old, now] = [await before.ask(OPENAPI), await after.ask(OPENAPI)];
  if (!old.startsWith('HTTP/1.1 200')) throw new Error(`/openapi.json is refused:\n${old}`);
  console.log(old === now ? `/openapi.json has the same ${old.length} bytes` : '/openapi.json differs');
  return old === now;
}

function wholeNumber(flag: string, text: string): number {
  if (/^[1-9]\d{0,8}$/u.test(text)) return Number(text);
  throw new Error(`${flag} must be a whole number of at least 1, not ${JSON.stringify(text)}`);
}

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    requests: { type: 'string', default: '6000' },
    seed: { type: 'string', default: '1' },
    cpu: { type: 'boolean', default: false },
  },
});
const [count, seed] = [wholeNumber('--requests', values.requests), wholeNumber('--seed', values.seed)];
const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-compare-'));
try {
  checkOut(positionals[0] ?? 'HEAD', directory);
  const [before, after] = [await serveVersion(directory), await serveVersion(ROOT)];
  const differences = await compareAnswers(before, after, count, seed);
  if (!(await isSameDocument(before, after)) || differences > 0) process.exitCode = 1;
  if (values.cpu) await compareCosts(before, after);
  await Promise.all([before.close(), after.close()]);
} finally {
  rmSync(directory, { recursive: true, force: true });
}
