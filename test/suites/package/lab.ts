/**
 * Tests `kvorum/lab` from the packed package, as a user without root. The test of examples/wallet
 * must find each planted mistake within a minute for 8 of 10 seeds, and pass each correct service
 * for all seeds. The lab must also work in Jest and Vitest, and no run may leave anything behind.
 *
 *   node test/suites/package/lab.ts [--seeds 1,2,3] [--parallel 3] [--tarball FILE]
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  chmodSync,
  copyFileSync,
  cpSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';

import { until } from '../../../src/lab/until.ts';
import { processesWith } from '../../lab/leftovers.ts';
import { folder, makeProject, root, run, step, TIMEOUT_MS } from './workspace.ts';

const NOBODY = 65_534;
const FIND_WITHIN_MS = 60_000;
const MIN_SHARE = 0.8;
const TEN_SEEDS = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10];

/** `finding`: the sentence of the violation; null for a correct service. */
const CASES = [
  { wallet: 'node', mistake: 'no-fence', finding: /An update was lost/u },
  { wallet: 'node', mistake: 'stale-read', finding: /An update was lost/u },
  { wallet: 'python', mistake: 'no-idempotency-key', finding: /An update was applied more than once/u },
  { wallet: 'node', mistake: 'none', finding: null },
  { wallet: 'python', mistake: 'none', finding: null },
];

const RUNNER_TEST = `
test('the wallet survives a pause of the holder', async () => {
  const lab = await faultLab({ nodes: 1 });
  try {
    const wallet = await lab.service(['node', 'wallet.js'], { cwd: 'wallet' });
    const result = await lab.run({ model: 'counter', faults: () => lab.pauseHolder() }, (client) =>
      client.record({ op: 'add', input: 1 }, () => wallet.call('POST', '/wallets/one/deposits')));
    expect(result.summary).toMatch(/^All checks passed: \\d+ operations succeeded under 1 fault/);
  } finally {
    await lab.close();
  }
}, 120_000);
`;

async function checkLab(tarball: string, seeds: readonly number[], parallel: number): Promise<void> {
  step('install the lab, Jest and Vitest');
  const project = makeProject('lab-project');
  run('npm', ['install', '--no-audit', '--no-fund', '--ignore-scripts', tarball, 'jest', 'vitest'], project);
  cpSync(join(project, 'node_modules/kvorum/examples/wallet'), join(project, 'wallet'), { recursive: true });
  // The checkout may be in a directory that only root can read.
  mkdirSync(join(project, 'bin'));
  copyFileSync(process.execPath, join(project, 'bin/node'));
  chmodSync(folder, 0o755);

  writeFileSync(join(project, 'jest.test.js'), `const { faultLab } = require('kvorum/lab');${RUNNER_TEST}`);
  writeFileSync(join(project, 'vitest.test.mjs'), `import { faultLab } from 'kvorum/lab';${RUNNER_TEST}`);
  for (const command of [
    ['node_modules/jest/bin/jest.js', '--no-cache', '/jest.test'],
    ['node_modules/vitest/vitest.mjs', 'run', '--globals', '--no-cache', 'vitest.test'],
  ]) {
    step(`the lab in ${command[0]!.split('/')[1]}`);
    const { code, output } = await runAsUser(project, command, {});
    if (code !== 0 || /did not exit|prevents/u.test(output)) throw new Error(output);
  }

  step(`the wallet, with the seeds ${seeds.join(' ')}`);
  const hits = new Map(CASES.map((each) => [each, 0]));
  const queue = seeds.flatMap((seed) => CASES.map((each) => ({ seed, each }))).values();
  const work = async (): Promise<void> => {
    for (const { seed, each } of queue) {
      const { wallet, mistake, finding } = each;
      const variables = { KVORUM_LAB_SEED: String(seed), WALLET: wallet, MISTAKE: mistake };
      const { code, output, ms } = await runAsUser(project, ['wallet/wallet.test.js'], variables);
      const isHit = finding === null ? code === 0 : code !== 0 && finding.test(output) && ms <= FIND_WITHIN_MS;
      if (isHit) hits.set(each, hits.get(each)! + 1);
      const [said] = /(?:An update was|All checks passed).*/u.exec(output) ?? [output];
      console.log(
        `  ${isHit ? 'as expected' : 'MISSED'}: ${wallet}, ${mistake}, seed ${seed}, ${Math.round(ms / 1000)} s: ${said}`,
      );
    }
  };
  await Promise.all(Array.from({ length: parallel }, work));
  for (const [{ wallet, mistake }, count] of hits) console.log(`  ${wallet}, ${mistake}: ${count} of ${seeds.length}`);
  if ([...hits].some(([{ finding }, count]) => count < (finding === null ? 1 : MIN_SHARE) * seeds.length)) {
    throw new Error('the lab has missed too many mistakes, or has not passed a correct service');
  }
}

/** Runs Node.js, and throws if it leaves a process, or a file other than a report. */
async function runAsUser(
  project: string,
  args: readonly string[],
  variables: Readonly<Record<string, string>>,
): Promise<{ code: number | null; output: string; ms: number }> {
  const temporary = mkdtempSync(join(folder, 'tmp-'));
  chmodSync(temporary, 0o777);
  const startedAt = performance.now();
  const child = spawn(join(project, 'bin/node'), args, {
    cwd: project,
    env: {
      ...variables,
      PATH: `${project}/bin:/usr/local/bin:/usr/bin:/bin`,
      HOME: temporary,
      TMPDIR: temporary,
      NO_COLOR: '1',
    },
    timeout: TIMEOUT_MS,
    ...(process.getuid?.() === 0 ? { uid: NOBODY, gid: NOBODY } : {}),
  });
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (bytes: Buffer) => (output += bytes.toString()));
  const [code] = (await once(child, 'close')) as [number | null];
  const ms = performance.now() - startedAt;
  const left = (): string[] => [
    ...processesWith(`TMPDIR=${temporary}`),
    ...readdirSync(temporary).filter((name) => name.startsWith('kvorum-lab-')),
  ];
  await until(() => left().length === 0, { what: 'nothing is left', explain: () => left().join('\n') });
  return { code, output, ms };
}

if (import.meta.main) {
  const text = { type: 'string' } as const;
  const { values } = parseArgs({ options: { seeds: text, parallel: text, tarball: text } });
  try {
    const [seeds, parallel] = [values.seeds?.split(',').map(Number) ?? TEN_SEEDS, Number(values.parallel ?? 3)];
    if (![...seeds, parallel].every((number) => Number.isInteger(number) && number > 0)) {
      throw new RangeError('--seeds takes numbers such as 1,2,3, and --parallel takes one number');
    }
    if (values.tarball === undefined) run('npm', ['pack', '--pack-destination', folder], root);
    await checkLab(resolve(values.tarball ?? globSync(join(folder, '*.tgz'))[0]!), seeds, parallel);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
