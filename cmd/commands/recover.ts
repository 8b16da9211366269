/** `kvorum recover`: a new cluster from a remaining member, if the majority is lost. */
import { KvorumError } from '../../src/errors.ts';
import type { NewCluster } from '../../src/node/backup/new-cluster.ts';
import type { Losses } from '../../src/node/backup/salvage.ts';
import type { Survivor } from '../../src/node/backup/survivor.ts';
import type { CommandDeclaration } from '../command.ts';
import { EXIT, UsageError, type ExitCode } from '../exit.ts';
import { confirm } from '../parsing/question.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { lossesText } from '../output/losses.ts';
import { printable, printAnswer } from '../output/output.ts';
import { keepOwner } from '../process/directory-owner.ts';
import { filePath, flag, nodeName, text, type Parse } from '../parsing/parse.ts';
import { OUTPUT_OPTION, endedLeasesText, tokensText } from '../snapshot/snapshot-input.ts';
import { NEW_CLUSTER_OPTIONS } from './snapshot-restore.ts';

const names: Parse<readonly string[]> = (value, context) =>
  text(value, context)
    .split(',')
    .map((name) => nodeName(name.trim(), context));

const OPTIONS = {
  dataDir: option({
    flags: '--data-dir <dir>',
    description: 'data directory of the remaining member, which must be stopped',
    parse: filePath,
    fallback: undefined,
    shown: '.kvorum/n1',
  }),
  inspect: option({
    flags: '--inspect',
    description: 'only show how far this member has come, and what is damaged',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  lost: option({
    flags: '--lost <name,...>',
    description: 'all other voters, none of which may run again with its old data',
    parse: names,
    fallback: undefined,
    callOnly: true,
  }),
  dropDamaged: option({
    flags: '--drop-damaged',
    description: 'if the state is damaged: drop the records that cannot be verified, and list them',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  resume: option({
    flags: '--resume',
    description: 'only let a member start again that has stopped for another cluster',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  yes: option({
    flags: '--yes <cluster-id>',
    description: 'confirm with the id of the lost cluster, instead of typing it',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  ...NEW_CLUSTER_OPTIONS,
  ...OUTPUT_OPTION,
} satisfies Options;

export const recover: CommandDeclaration<typeof OPTIONS> = {
  name: 'recover',
  summary: 'continue with one member after the majority is lost',
  description:
    'Make a new cluster from the data directory of one member, if the disks of a majority are lost for good.\n' +
    'First run it with --inspect on all remaining members, and choose the one with the largest term, then index.\n' +
    'The other nodes join the new cluster with empty data directories. The old data is kept.',
  args: [],
  options: OPTIONS,
  examples: [
    ['kvorum recover --data-dir /var/lib/kvorum --inspect', 'on each remaining member'],
    ['kvorum recover --data-dir /var/lib/kvorum --lost n1,n2', 'on the most advanced one'],
    ['kvorum recover --data-dir /var/lib/kvorum --drop-damaged', 'on the only member, if it is damaged'],
  ],
  notes:
    'Writes that this member had not received are gone. Others may appear although no client got an answer.\n' +
    'While a majority can be started again, start it instead: then nothing is lost.',
  run: async ({ args, values }) => {
    if (args.length > 0) throw new UsageError(`unexpected argument "${args[0]}"`);
    const dataDir = values.dataDir ?? filePath('.kvorum/n1', { base: process.cwd() });
    if (values.resume) {
      if (values.inspect || values.dropDamaged || values.lost !== undefined)
        throw new UsageError(
          '--resume keeps the cluster as it is: give no --lost, --inspect or --drop-damaged with it',
        );
      return await keepOwner(dataDir, () => resume(dataDir, values));
    }
    if (!values.inspect && !values.dropDamaged && values.lost === undefined) {
      throw new UsageError(
        'give --lost with the names of all other voters, or --inspect; for a damaged only member, --drop-damaged',
      );
    }
    return await keepOwner(dataDir, () => recoverFrom(dataDir, values));
  },
};

const log = (message: string): void => console.error(`kvorum: ${message}`);

async function resume(dataDir: string, values: Values<typeof OPTIONS>): Promise<ExitCode> {
  const { realPlatform } = await import('../../src/node/platform/real-platform.ts');
  const { DirectoryReplacement } = await import('../../src/storage/directory/directory-replacement.ts');
  const { commit } = await import('../../src/node/identity/identity.ts');
  const { stageResumption } = await import('../../src/node/records/stop-mark.ts');
  await DirectoryReplacement.checkData(dataDir);
  const store = await realPlatform.openStore({ directory: dataDir, log, outlivesState: true });
  try {
    const otherCluster = stageResumption(store)?.clusterId ?? null;
    await commit(store);
    const answer =
      otherCluster === null
        ? 'this member has not stopped for another cluster: nothing was changed\n'
        : `this member no longer stops for cluster ${otherCluster}\nnext: see that this other cluster is stopped, then start the member\n`;
    await printAnswer(values, { dataDir, otherCluster }, answer);
    return EXIT.ok;
  } finally {
    await store.close();
  }
}

async function recoverFrom(dataDir: string, values: Values<typeof OPTIONS>): Promise<ExitCode> {
  const { lost = [], above = null, inspect, dropDamaged } = values;
  const { realPlatform } = await import('../../src/node/platform/real-platform.ts');
  const { DirectoryReplacement } = await import('../../src/storage/directory/directory-replacement.ts');
  const { findDamage, inspectMember } = await import('../../src/node/backup/survivor.ts');
  const { salvage } = await import('../../src/node/backup/salvage.ts');
  // Otherwise the store would create a missing directory.
  await DirectoryReplacement.checkData(dataDir);
  const open = (skipsState: boolean) =>
    realPlatform.openStore({ directory: dataDir, log, outlivesState: true, skipsState });
  let store = await open(false);
  let replacement;
  try {
    let survivor = await inspectMember(store, dataDir);
    const damage = await findDamage(store, survivor);
    if (damage !== null && !inspect && !dropDamaged) throw refusal(survivor, damage);
    let salvaged = null;
    if (damage !== null || dropDamaged) {
      // LevelDB must not compact the files while they are read.
      await store.close();
      store = await open(true);
      survivor = await inspectMember(store, dataDir);
      salvaged = await salvage(store, dataDir);
    }
    const found = { damage, losses: salvaged?.losses ?? null };
    if (inspect) {
      await printAnswer(values, { dataDir, ...survivor, ...found }, inspected(survivor) + damageText(survivor, found));
      return EXIT.ok;
    }
    const { checkLost, recoverCluster } = await import('../../src/node/backup/recover.ts');
    const { peersAt } = await import('../../src/transport/libp2p/peer-probe.ts');
    const key = await realPlatform.createKey();
    await checkLost(survivor, { lost, isDamaged: damage !== null, peersAt: (addresses) => peersAt(addresses, key) });
    console.error(damageText(survivor, found) + warnings(survivor, found));
    await confirmClusterId(survivor, values.yes);
    replacement = await DirectoryReplacement.ofData(dataDir);
    const choices = { above, endTokens: values.endTokens };
    const cluster = await recoverCluster(replacement, store, survivor, choices, realPlatform, salvaged?.origin ?? null);
    await printAnswer(values, { dataDir, ...cluster, ...found }, recovered(survivor, cluster));
    return EXIT.ok;
  } finally {
    await store.close();
    await replacement?.close();
  }
}

interface Found {
  readonly damage: string | null;
  /** Null if the state is used as it is. */
  readonly losses: Losses | null;
}

function refusal({ name }: Survivor, damage: string): KvorumError {
  const advice = 'Use another member, or see with --inspect what is lost, and accept that with --drop-damaged';
  return new KvorumError('ERR_CORRUPT', `the state of ${name} is damaged: ${damage}. ${advice}`);
}

function inspected({ name, isRemoved, clusterId, term, index, time, otherVoters }: Survivor): string {
  const last = time === 0 ? 'no command' : `last command ${new Date(time).toISOString()}`;
  const others = otherVoters.map((member) => `${printable(member.name)} (${printable(member.address)})`).join(', ');
  return (
    `${name}${isRemoved ? ' (removed)' : ''} of cluster ${clusterId}: term ${term}, index ${index}, ${last}\n` +
    `other voters: ${others === '' ? 'none' : others}\n`
  );
}

function damageText({ mark }: Survivor, { damage, losses }: Found): string {
  return (
    (mark === null ? '' : `The state is marked as ${mark.kind}: ${printable(mark.reason)}\n`) +
    (damage === null || damage === mark?.reason ? '' : `The state is damaged: ${printable(damage)}\n`) +
    (losses === null ? '' : lossesText(losses))
  );
}

function warnings({ name, clusterId, otherVoters, mark }: Survivor, { losses }: Found): string {
  const others = otherVoters.map((member) => printable(member.name)).join(', ');
  const lines = [`This makes a new cluster from the data of ${name}. Cluster ${clusterId} ends.`];
  if (mark?.kind === 'diverged' && losses?.source !== 'log') {
    lines.push(
      `- WARNING: the state of ${name} has diverged, so any value may be wrong. Prefer another member or a backup.`,
    );
  }
  if (others !== '') lines.push(`- Writes that ${name} had not received are gone, even if clients got an answer.`);
  lines.push('- Writes may appear for which no client got an answer.');
  if (others !== '')
    lines.push(
      `- Move the data of ${others} aside. If these nodes boot and cannot reach ${name}, they serve it again.`,
    );
  return lines.join('\n');
}

async function confirmClusterId({ clusterId }: Survivor, given: string | undefined): Promise<void> {
  if (given === undefined) {
    if (!process.stdin.isTTY) throw new UsageError(`confirm with --yes ${clusterId}`);
    await confirm(`Type the cluster id ${clusterId} to continue: `, clusterId);
  } else if (given.trim() !== clusterId) {
    throw new UsageError(`"${given}" is not the id of this cluster: nothing was changed`);
  }
}

function recovered({ name }: Survivor, cluster: NewCluster & { readonly kept: string | null }): string {
  const { clusterId, revision, nextRevision, endedLeases, kept, tokens } = cluster;
  return (
    `recovered revision ${revision} into the new cluster ${clusterId}; next revision ${nextRevision}; ` +
    `${endedLeasesText(endedLeases)}\n${tokensText(tokens)}` +
    `the old data is in ${kept}/ of the data directory: delete it when you no longer need it\n` +
    `next: start ${name}, then let the other nodes join it with empty data directories\n`
  );
}
