/** The instances of examples/peers, as real processes. test/suites/peers has the long drills. */
import { rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { Customers } from '../../examples/peers/customers.ts';
import { apiOf, Deployment, loopback } from '../../examples/peers/deployment.ts';
import { buildExample } from '../../scripts/example-build.ts';
import { bundleLibrary } from '../../scripts/library-bundle.ts';
import { nextBackup } from '../../src/node/backup/repository/catalog.ts';
import { spawnBound } from '../support/processes/bound-child.ts';
import { builtCommand } from '../support/processes/built-command.ts';
import { freePorts } from '../support/processes/ports.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { until } from '../../src/lab/until.ts';

/** Returns the path of the instance as the package has it. */
async function builtInstance(): Promise<string> {
  const root = testDirectory();
  const dist = path.join(root, 'dist');
  for (const name of ['node_modules', 'package.json'])
    symlinkSync(path.join(import.meta.dirname, '../..', name), path.join(root, name));
  await Promise.all([bundleLibrary(path.join(dist, 'src')), buildExample(dist)]);
  symlinkSync(path.dirname(await builtCommand()), path.join(dist, 'cmd'));
  return path.join(dist, 'examples/peers/instance.js');
}

test(
  'three instances are founded, replaced and resumed, and each order is paid once',
  { timeout: 240_000 },
  async () => {
    const backups = testDirectory();
    const earlier = path.join(backups, nextBackup([], { clusterId: '7', timeMs: Date.now(), isManual: false }).name);
    writeFileSync(earlier, 'the backup of a lost cluster');
    const deployment = new Deployment({
      directory: testDirectory(),
      network: loopback(async () => (await freePorts(1))[0]!),
      program: await builtInstance(),
      env: { BACKUP_TO: backups },
      spawn: spawnBound,
    });
    const customers = new Customers(deployment);
    onTestFinished(async () => {
      await Promise.all([customers.stop(), deployment.end(deployment.pods, 'SIGKILL')]);
    });
    await deployment.start(3);
    await expect(deployment.found()).rejects.toThrow('has backups');
    rmSync(earlier);
    // The instances list their backups every few seconds.
    const answer = async (): Promise<string | null> => {
      const said = await deployment.found().catch(String);
      return said.includes('has backups') ? null : said;
    };
    expect(await until(answer, { what: 'the instances see no backup', pollMs: 1000 })).toContain('founded cluster');
    await deployment.ready();
    customers.start();

    await deployment.deploy(3);

    await customers.checkBooks();
    // Beside a sole voter, newcomers wait for their votes.
    const hasVoters = async () => (await deployment.client.cluster()).members.every(({ isSpare }) => isSpare !== true);
    await until(hasVoters, { what: 'all instances vote', timeoutMs: 60_000, pollMs: 200 });
    const { members, wantedVoters } = await deployment.client.cluster();
    const voters = members.filter(({ role }) => role === 'voter');
    expect(new Set(voters.map(({ name }) => name))).toEqual(new Set(deployment.pods.map(({ name }) => name)));
    expect(wantedVoters).toBe(5);
    const status = await deployment.kvorum('status', '--endpoints', apiOf(deployment.pods[0]!));
    expect(status).toMatch(/: 3 voters.*; 5 voters wanted\n/);

    expect(await deployment.found('--if-needed')).toContain('nothing to found');
    await deployment.scale(0);
    await deployment.scale(1);
    await customers.checkBooks();
  },
);
