/**
 * Tests the built `kvorum/lab` on four services with PostgreSQL and a payment provider. The lab
 * must find each planted mistake in one round of faults for four of five seeds, pass each correct
 * service for all seeds, and leave nothing behind. Run `npm run build` first.
 *
 *   node test/suites/lab/planted.ts [NAME…] [--seeds 1,2,3,4,5] [--parallel 4] [--nodes 3]
 *     [--busy] [--out DIR]
 *
 * A NAME is a service, a mistake, or `correct`. `--busy`: the machine is overloaded, so a correct
 * service may also get `void`.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { parseArgs } from 'node:util';
import pg from 'pg';
import { build } from 'rolldown';

import { PostgresServer } from '../../support/processes/postgres.ts';
import { until } from '../../../src/lab/until.ts';
import { processesWith } from '../../lab/leftovers.ts';
import { MISTAKES } from './mistakes.ts';

const MIN_SHARE = 0.8;
const TRIAL_TIMEOUT_MS = 900_000;
const ROOT = path.join(import.meta.dirname, '../../..');

interface Outcome {
  readonly verdict: string;
  readonly summary: string;
  /** From the start of the test to its exit. */
  readonly seconds: number;
}

interface Row {
  readonly service: string;
  readonly mistake: string;
  /** By seed. */
  readonly outcomes: Map<number, Outcome>;
}

const { values, positionals: names } = parseArgs({
  allowPositionals: true,
  options: {
    seeds: { type: 'string', default: '1,2,3,4,5' },
    parallel: { type: 'string', default: '4' },
    nodes: { type: 'string', default: '3' },
    busy: { type: 'boolean', default: false },
    out: { type: 'string', default: path.join(ROOT, 'lab-results/planted') },
  },
});
const [seeds, parallel] = [[...new Set(values.seeds.split(',').map(Number))], Number(values.parallel)];
if (![...seeds, parallel].every((number) => Number.isInteger(number) && number > 0)) {
  throw new RangeError('--seeds takes numbers such as 1,2,3, and --parallel takes one number');
}
const all = Object.entries(MISTAKES).flatMap(([service, mistakes]) =>
  ['correct', ...mistakes].map((mistake): Row => ({ service, mistake, outcomes: new Map() })),
);
const isNamed = ({ service, mistake }: Row, name: string): boolean => name === service || name === mistake;
const unknown = names.find((name) => !all.some((row) => isNamed(row, name)));
if (unknown !== undefined) throw new RangeError(`there is no service or mistake ${unknown}: see mistakes.ts`);
const rows = all.filter((row) => names.length === 0 || names.some((name) => isNamed(row, name)));

/** Bundles a program with dist/ in place of src/. A service starts a dozen times in each trial. */
async function bundle(file: string): Promise<void> {
  const resolveId = (id: string): { id: string; external: boolean } | null => {
    const entry = /\/src\/(\w+)\/index\.ts$/u.exec(id)?.[1];
    return entry === undefined ? null : { id: path.join(ROOT, `dist/src/${entry}/index.js`), external: true };
  };
  await build({
    input: path.join(import.meta.dirname, `${file}.ts`),
    platform: 'node',
    tsconfig: false,
    external: ['pg-native'],
    makeAbsoluteExternalsRelative: false,
    plugins: [{ name: 'built', resolveId }],
    output: { file: path.join(folder, `${path.basename(file)}.mjs`), codeSplitting: false },
  });
}

async function runTrial({ service, mistake }: Row, seed: number): Promise<Outcome> {
  const name = `${service}-${mistake}-${seed}`;
  await admin.query(`create database "${name}"`);
  const temporary = mkdtempSync(path.join(folder, 'tmp-'));
  const startedAt = performance.now();
  const args = [
    'trial.mjs',
    `${service}.mjs`,
    new URL(name, server.url).href,
    path.resolve(values.out, name),
    values.nodes,
  ];
  const child = spawn(process.execPath, args, {
    cwd: folder,
    env: {
      ...process.env,
      MISTAKE: mistake,
      KVORUM_LAB_SEED: String(seed),
      TMPDIR: temporary,
      NODE_COMPILE_CACHE: path.join(folder, 'cache'),
    },
    timeout: TRIAL_TIMEOUT_MS,
  });
  const [output, errors] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
  const seconds = Math.round((performance.now() - startedAt) / 1000);
  const left = (): string[] => [
    ...processesWith(`TMPDIR=${temporary}`),
    ...readdirSync(temporary).filter((file) => file.startsWith('kvorum-lab-')),
  ];
  await until(() => left().length === 0, { what: 'nothing is left', pollMs: 500, explain: () => left().join('\n') });
  await admin.query(`drop database "${name}" with (force)`);
  return child.exitCode === 0
    ? { ...(JSON.parse(output) as Outcome), seconds }
    : { verdict: 'error', summary: `ended with ${child.signalCode ?? child.exitCode}\n${errors}`, seconds };
}

function isExpected({ mistake }: Row, { verdict }: Outcome): boolean {
  if (mistake === 'correct') return verdict === 'ok' || (values.busy && verdict === 'void');
  return verdict === 'violation';
}

const server = await PostgresServer.start();
const admin = new pg.Pool({ connectionString: server.url, max: 1 });
const folder = mkdtempSync(path.join(os.tmpdir(), 'kvorum-planted-'));
try {
  for (const file of ['trial', ...Object.keys(MISTAKES).map((service) => `services/${service}`)]) await bundle(file);
  const queue = seeds.flatMap((seed) => rows.map((row) => ({ seed, row }))).values();
  const work = async (): Promise<void> => {
    for (const { seed, row } of queue) {
      const outcome = await runTrial(row, seed);
      row.outcomes.set(seed, outcome);
      const what = `${row.service} ${row.mistake}, seed ${seed}: ${outcome.verdict} in ${outcome.seconds} s, load ${os.loadavg()[0]!.toFixed(0)}`;
      console.log(
        `${isExpected(row, outcome) ? 'as expected' : 'MISSED'}: ${what}\n${outcome.summary.replaceAll(/^/gmu, '    ')}`,
      );
    }
  };
  await Promise.all(Array.from({ length: parallel }, work));
} finally {
  await admin.end();
  await server.stop();
  rmSync(folder, { recursive: true, force: true });
}

console.log(`\n| service | mistake | as expected | seeds ${seeds.join(', ')} |\n|---|---|---|---|`);
for (const row of rows) {
  const outcomes = seeds.map((seed) => row.outcomes.get(seed)!);
  const hits = outcomes.filter((outcome) => isExpected(row, outcome)).length;
  const cells = outcomes.map(({ verdict, seconds }) => `${verdict} ${seconds} s`).join(', ');
  console.log(`| ${row.service} | ${row.mistake} | ${hits} of ${seeds.length} | ${cells} |`);
  if (hits < (row.mistake === 'correct' ? 1 : MIN_SHARE) * seeds.length) process.exitCode = 1;
}
