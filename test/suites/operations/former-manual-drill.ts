/**
 * Sets up a cluster by the manual of 0.4.0, with its program and its unit, and upgrades it under
 * load without an edit. Meanwhile the members of both versions have different lists of secrets.
 * Last, `kvorum init` takes over the operator's folder.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { ENTRY } from '../../support/cli.ts';
import { ROOT } from '../../support/pages.ts';
import { releasedVersion } from '../../support/processes/released-version.ts';
import { doctorSays, findingsOf, must, votersAre, type Task } from './manual-drill.ts';
import { blocksIn, ProductionSite } from './production-site.ts';
import { RunningService } from './running-service.ts';
import { brokenPromisesOf, newSecret, replaceFile } from './site.ts';

export const FORMER_RELEASE = '4ff985d';
const NAMES = ['n1', 'n2', 'n3'];

export async function runFormerManualDrill(directory: string, task: Task): Promise<string> {
  await using cleanup = new AsyncDisposableStack();
  const released = releasedVersion(FORMER_RELEASE);
  cleanup.defer(() => released.remove());
  const site = await ProductionSite.in(directory);
  cleanup.defer(() => site.close());

  let orders!: RunningService;
  await task('install 0.4.0 by hand', site, async () => {
    site.entry = released.entry;
    await setUp(site);
    site.entry = ENTRY;
    orders = new RunningService('orders', site.serviceVariables);
    cleanup.defer(() => orders.close());
    await orders.isUndisturbed();
  });
  const restart = async (name: string, entry = site.member(name).entry): Promise<void> => {
    site.member(name).entry = entry;
    await site.runOn(name, 'systemctl restart kvorum');
    await votersAre(site, NAMES);
    await orders.isUndisturbed();
  };

  await task('upgrade', site, async () => {
    const before = await settingsOf(site);
    const [old, next] = [readFileSync(path.join(site.home, 'kvorum.secret'), 'utf8').trim(), newSecret()];
    const write = (name: string, ...secrets: readonly string[]): void =>
      replaceFile(site.fileOf(name, '/etc/kvorum.secret'), ['# kvorum secrets', ...secrets, ''].join('\n'));
    // A new member dials old ones that lack its first secret.
    write('n1', next, old);
    await restart('n1', ENTRY);
    await doctorSays(site, /is missing on n2, n3$/u);
    // Step 1 of the former manual, and then its step 2.
    for (const name of ['n2', 'n3']) write(name, old, next);
    await restart('n2');
    await doctorSays(site, /sign tokens with different ones$/u);
    for (const name of ['n2', 'n3']) write(name, next, old);
    await restart('n2', ENTRY);
    replaceFile(path.join(site.home, 'kvorum.secret'), next);
    for (const commands of formerBlocks('A new token').toReversed()) await site.run(commands);
    site.deployService();
    await doctorSays(site, /the version of n3 does not tell who uses the old secret$/u);
    for (const name of ['n1', 'n2']) write(name, next);
    await restart('n3');
    await restart('n3', ENTRY);
    write('n3', next);
    await site.run('kvorum upgrade --finish --timeout 30s');
    await doctorSays(site, /^one$/u);
    must((await settingsOf(site)) === before, 'a config, a unit or the policy has changed');
    must(!site.members.some((member) => member.logs().includes('option ignored')), 'a member ignores an option');
  });

  await task('take over with init', site, async () => {
    const before = await policyOf(site);
    await site.install(await site.run('kvorum init'));
    for (const name of NAMES) await restart(name);
    must((await policyOf(site)) === before, 'the policy has changed');
    const problems = (await findingsOf(site)).filter(({ level }) => level === 'fail');
    must(problems.length === 0, `doctor finds ${JSON.stringify(problems)}`);
  });
  const problems = brokenPromisesOf(site.members);
  must(problems.length === 0, problems.join('\n'));
  return `the cluster of 0.4.0 was upgraded without an edit, and none of ${orders.written.length} writes failed`;
}

function formerFile(file: string): string {
  return execFileSync('git', ['show', `${FORMER_RELEASE}:${file}`], { cwd: ROOT, encoding: 'utf8' });
}

function formerBlocks(heading: string): string[] {
  return blocksIn(formerFile('docs/production.md'), heading);
}

async function setUp(site: ProductionSite): Promise<void> {
  mkdirSync(site.home);
  for (const heading of ['The secret and the authority', 'Certificates', 'Options of the members']) {
    await site.run(formerBlocks(heading)[0]!);
  }
  for (const name of NAMES) {
    writeFileSync(site.fileOf(name, '/etc/systemd/system/kvorum.service'), formerFile('ops/systemd/kvorum.service'));
    const folder = path.join(site.home, name);
    const config = readFileSync(path.join(folder, 'kvorum.json'));
    site.localizeFile(path.join(folder, 'kvorum.json'), name);
    await site.runOn(name, formerBlocks('Starting the members')[1]!, folder);
    writeFileSync(path.join(folder, 'kvorum.json'), config);
  }
  await site.ready();
  await site.run(formerBlocks('The access policy')[0]!);
  const at = (file: string): string => path.join(site.home, file);
  site.variables = { KVORUM_CONFIG: at('client.json'), KVORUM_HTTP_TOKEN_FILE: at('root.token') };
  await site.run(formerBlocks('Services')[0]!);
  site.deployService();
}

/** Returns the policy with its revision. */
async function policyOf(site: ProductionSite): Promise<string> {
  const { stdout } = await site.kvorum('access', 'show', '-o', 'json', '--timeout', '30s');
  const { policy, revision } = JSON.parse(stdout) as { policy: unknown; revision: number };
  return JSON.stringify({ policy, revision });
}

async function settingsOf(site: ProductionSite): Promise<string> {
  const files = ['/etc/kvorum.json', '/etc/systemd/system/kvorum.service'];
  const texts = NAMES.flatMap((name) => files.map((file) => readFileSync(site.fileOf(name, file), 'utf8')));
  return [...texts, await policyOf(site)].join('\n');
}
