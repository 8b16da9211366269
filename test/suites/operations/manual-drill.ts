/**
 * The drill of the manual: an operator follows the pages from the installation of a cluster to the
 * loss of all its disks. Every command comes from a page, or from the output of `kvorum init`.
 *
 * The service `orders` is started once, and gets only the files that the pages tell to copy. From
 * before the first member on, a probe calls all machines without a token.
 */
import { copyFileSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import type { Finding } from '../../../src/api/findings.ts';
import { until } from '../../../src/lab/until.ts';
import { startSeaweed, type SeaweedServer } from '../../support/s3/seaweed-server.ts';
import { AnonymousProbe } from './anonymous-probe.ts';
import { blocksOf, ProductionSite } from './production-site.ts';
import { RunningService } from './running-service.ts';
import { brokenPromisesOf } from './site.ts';

/** Doctor waits 30 s after the last use of an old token. */
const PATIENCE = { timeoutMs: 180_000, pollMs: 3000 };
const THREE = ['n1', 'n2', 'n3'];
const FIVE = [...THREE, 'n4', 'n5'];

/** Runs a task of the operator, and reports the number of its commands. */
export type Task = (name: string, site: ProductionSite, perform: () => Promise<unknown>) => Promise<void>;

/** Resolves with a summary. Rejects at the first task that fails. */
export async function runManualDrill(directory: string, task: Task): Promise<string> {
  await using cleanup = new AsyncDisposableStack();
  const site = await ProductionSite.in(directory);
  cleanup.defer(() => site.close());

  let probe!: AnonymousProbe;
  await task('install three members', site, async () => {
    const output = await site.writeFiles();
    probe = new AnonymousProbe(site);
    cleanup.defer(() => probe.close());
    await site.install(output);
    await site.ready();
    await site.run(blocksOf('operate/installing-a-cluster.md', 'Installing the files')[1]!);
  });

  let orders!: RunningService;
  await task('add a service', site, async () => {
    await site.addService();
    orders = new RunningService('orders', site.serviceVariables);
    cleanup.defer(() => orders.close());
    await orders.isUndisturbed();
  });
  const undisturbed: Task = (name, _, perform) => task(name, site, () => perform().then(() => orders.isUndisturbed()));

  await undisturbed('grow to five', site, async () => {
    await site.install(await site.run(blocksOf('operate/members.md', 'Adding a node')[0]!));
    await votersAre(site, FIVE);
  });
  await undisturbed('replace a member', site, () => replaceMember(site));
  await undisturbed('change the secret', site, () => changeSecret(site, orders));
  await undisturbed('shrink to three', site, () => shrink(site));

  const s3 = await startSeaweed('an$example with spaces');
  cleanup.defer(() => s3.stop());
  let saved: readonly number[] = [];
  await undisturbed('schedule backups', site, async () => {
    await scheduleBackups(site, s3);
    saved = [...orders.written];
    // The next backup may have begun before these writes.
    for (const _ of [1, 2]) await nextBackup(s3);
  });

  let goodTime = '';
  await undisturbed('back up a mistake', site, async () => {
    goodTime = await newestBackupTime(site);
    await site.run(`kvorum del orders/orders/${saved[0]} --timeout 30s`);
    for (const _ of [1, 2]) await nextBackup(s3);
  });

  const token = readFileSync(site.fileOf('orders', '/etc/orders/orders.token'), 'utf8');
  await task('lose all disks', site, () => loseAllDisks(site));
  await task('restore by time', site, async () => {
    await restore(site, goodTime);
    await votersAre(site, THREE);
    await orders.writes();
    await checkKeys(site, saved);
    await nextBackup(s3);
    const problems = (await findingsOf(site)).filter(({ level }) => level === 'fail');
    must(problems.length === 0, `doctor finds ${JSON.stringify(problems)}`);
  });
  must(
    readFileSync(site.fileOf('orders', '/etc/orders/orders.token'), 'utf8') === token,
    'the service got a new token',
  );

  const problems = [...probe.served.slice(0, 10), ...brokenPromisesOf(site.members)];
  must(problems.length === 0, problems.join('\n'));
  must((probe.answers.get(403) ?? 0) > 0, 'the probe has reached no member');
  const answers = Array.from(probe.answers, ([status, count]) => `${count} with ${status}`).join(', ');
  return (
    `the service has made ${orders.written.length} writes in one process, and none failed before the disks were lost\n` +
    `all calls without a token were refused: ${answers}`
  );
}

async function replaceMember(site: ProductionSite): Promise<void> {
  const [removal = '', restart = ''] = blocksOf('operate/members.md', 'Replacing a member');
  // The hardest case: the disk of the leader fails.
  await site.kvorum('member', 'lead', 'n3', '--timeout', '30s');
  const before = await viewOf(site);
  must(before.leader === 'n3', `${before.leader} leads after \`kvorum member lead n3\``);
  await site.member('n3').kill();
  await site.run(removal);
  await site.runOn('n3', restart);
  const after = await votersAre(site, FIVE);
  const [oldId, newId] = [before, after].map(({ members }) => members.find(({ name }) => name === 'n3')!.id);
  must(oldId !== newId, 'n3 is still the same member');
}

async function changeSecret(site: ProductionSite, orders: RunningService): Promise<void> {
  const page = (heading: string, block = 0): Promise<string> =>
    site.run(blocksOf('operate/credentials.md', heading)[block]!);
  const secretFile = site.fileOf('orders', '/etc/orders/kvorum.secret');
  const copySecret = (): void => copyFileSync(path.join(site.home, 'kvorum.secret'), secretFile);
  copySecret();
  const endpoints = site.localize('kvorum://10.0.0.1:7201,kvorum://10.0.0.2:7201');
  const client = new RunningService('client', { KVORUM_ENDPOINTS: endpoints, KVORUM_SECRET_FILE: secretFile });
  try {
    await client.writes();
    const output = await page('Changing the secret');
    await site.install(output, ['n1', 'n2', 'n3', 'n4']);
    await doctorSays(site, /^step 1 is not finished: .* is missing on n5$/u);
    await site.install(output, ['n5']);
    await doctorSays(site, /would lock out the client client, and the principals orders, root$/u);
    await page('Lost admin access');
    await page('Renewing a token');
    site.deployService();
    copySecret();
    await doctorSays(site, /^step 2 is due/u);
    await site.install(await page('Changing the secret', 1));
    await doctorSays(site, /^one$/u);
    await Promise.all([client, orders].map((service) => service.isUndisturbed()));
  } finally {
    await client.close();
  }
}

async function shrink(site: ProductionSite): Promise<void> {
  const [removal = '', turnOff = ''] = blocksOf('operate/members.md', 'Removing a member');
  let output = '';
  for (const name of ['n5', 'n4']) {
    output = await site.run(removal.replaceAll('n5', name));
    const member = site.member(name);
    await until(() => !member.alive, { what: `${name} stops` });
    const code = String(member.lastExit?.code);
    must(site.unitSetting(name, 'RestartPreventExitStatus').includes(code), `systemd restarts ${name} after ${code}`);
    await site.runOn(name, turnOff);
  }
  await site.install(output);
  await votersAre(site, THREE);
}

async function scheduleBackups(site: ProductionSite, { variables }: SeaweedServer): Promise<void> {
  // systemd alone would ignore the first form, and a shell would misread the second.
  const lines = Object.entries(variables).map(([name, value]) =>
    name === 'AWS_ACCESS_KEY_ID' ? `export ${name}=${value} # pasted\n` : `${name} = ${value}\n`,
  );
  writeFileSync(path.join(site.home, 'kvorum.env'), lines.join(''));
  const command = blocksOf('operate/backup.md', 'Scheduled backups')[0]!.trimEnd();
  await site.install(await site.run(`${command} --set backupEvery=10s --set backupKeep=30`));
  for (const name of THREE) {
    await site.runOn(name, 'systemctl restart kvorum');
    await site.ready();
  }
}

/** The operator's shell has no source of credentials, so the command needs those of the folder. */
async function newestBackupTime(site: ProductionSite): Promise<string> {
  const list = blocksOf('operate/backup.md', 'Saving a snapshot')[0]!.trimEnd().split('\n').at(-1)!;
  const unset = Object.keys(process.env).flatMap((name) => (name.startsWith('AWS_') ? `${name}=` : []));
  const output = await site.run(`${unset.join(' ')} HOME=. AWS_EC2_METADATA_DISABLED=true ${list}`);
  return output.trimEnd().split('\n').at(-1)!.split(' ')[0]!;
}

/** A backup gets its checksum file when it has been read back. */
async function nextBackup(s3: SeaweedServer): Promise<void> {
  const before = await s3.list('kvorum');
  const isStored = async (): Promise<boolean> =>
    (await s3.list('kvorum')).some((name) => name.endsWith('.sha256') && !before.includes(name));
  await until(isStored, { ...PATIENCE, pollMs: 500, what: 'a further backup in the bucket' });
}

/** The machines boot with empty disks, and form no cluster, since there are backups. */
async function loseAllDisks(site: ProductionSite): Promise<void> {
  const members = THREE.map((name) => site.member(name));
  await Promise.all(members.map((member) => member.kill()));
  for (const { dataDir } of members) {
    for (const entry of readdirSync(dataDir)) rmSync(path.join(dataDir, entry), { recursive: true });
  }
  for (const member of members) member.start();
  // The first such line is the warning, and the others repeat it while the members wait.
  const isWaiting = (): boolean => members.every((member) => member.logs().split('forms no new cluster').length > 3);
  await until(isWaiting, { ...PATIENCE, what: 'all members wait for a restore', explain: () => members[0]!.logTail() });
}

async function restore(site: ProductionSite, time: string): Promise<void> {
  const [empty = '', command = '', start = ''] = blocksOf('operate/backup.md', 'Restoring a cluster');
  for (const name of THREE) await site.runOn(name, empty);
  // Any member will do. Its two commands need one shell.
  await site.runOn('n2', `${command.trim().replace('\n', '; ')} --time ${time}`);
  site.commands++;
  for (const name of THREE) await site.runOn(name, start);
  await site.ready();
}

async function checkKeys(site: ProductionSite, saved: readonly number[]): Promise<void> {
  const { stdout } = await site.kvorum('ls', 'orders/orders/', '--all', '--timeout', '30s');
  const found = new Set(Array.from(stdout.matchAll(/^orders\/orders\/(\d+)\s+\1$/gmu), ([, number]) => Number(number)));
  const lost = saved.filter((number) => !found.has(number));
  must(saved.length > 0 && lost.length === 0, `${lost.length} of ${saved.length} writes before the backup are lost`);
}

interface View {
  readonly leader: string | null;
  readonly members: readonly { readonly name: string; readonly id: string; readonly role: string }[];
}

async function viewOf(site: ProductionSite): Promise<View> {
  const { stdout, stderr } = await site.kvorum('member', 'list', '-o', 'json');
  must(stdout !== '', stderr);
  return JSON.parse(stdout) as View;
}

export async function votersAre(site: ProductionSite, names: readonly string[]): Promise<View> {
  await site.ready();
  const find = async (): Promise<View | null> => {
    const view = await viewOf(site);
    const roles = view.members.map(({ name, role }) => `${name} ${role}`).toSorted();
    return roles.join() === names.map((name) => `${name} voter`).join() ? view : null;
  };
  return await until(find, { ...PATIENCE, what: `the voters are ${names.join(', ')}` });
}

export async function findingsOf(site: ProductionSite): Promise<readonly Finding[]> {
  const { stdout, stderr } = await site.kvorum('doctor', '-o', 'json');
  must(stdout !== '', stderr);
  return (JSON.parse(stdout) as { findings: readonly Finding[] }).findings;
}

/** Waits until doctor says this about the secret. */
export async function doctorSays(site: ProductionSite, expected: RegExp): Promise<void> {
  let message = '';
  const isSaid = async (): Promise<boolean> => {
    message = (await findingsOf(site)).find(({ check }) => check === 'secret')?.message ?? '';
    return expected.test(message);
  };
  await until(isSaid, { ...PATIENCE, what: `doctor says ${expected}`, explain: () => message });
}

export function must(holds: boolean, otherwise: string): void {
  if (!holds) throw new Error(otherwise);
}
