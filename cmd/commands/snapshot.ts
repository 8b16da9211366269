/** `kvorum snapshot save | confirm | list | verify | restore | get | ls` */
import { KvorumError, messageOf } from '../../src/errors.ts';
import type { EtcdSnapshot } from '../../src/etcd/bolt/etcd-import.ts';
import type { SnapshotTarget } from '../../src/node/backup/repository/repository.ts';
import type { SnapshotHeader } from '../../src/storage/snapshot-file/snapshot-format.ts';
import type { Connection } from '../requests/client.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { EXIT } from '../exit.ts';
import { option, type Options } from '../parsing/options.ts';
import { printable, printAnswer } from '../output/output.ts';
import { flag, showMeasuredBytes } from '../parsing/parse.ts';
import type { SnapshotOutput } from '../snapshot/snapshot-address.ts';
import { BACKUP_TIME_OPTION, FILE, OUTPUT_OPTION, fromFile } from '../snapshot/snapshot-input.ts';
import { COMPARED_SECRET_OPTION, comparedSecret, warnOfOtherSecret } from '../snapshot/secret-warning.ts';
import { get, ls } from './snapshot-keys.ts';
import { list } from './snapshot-list.ts';
import { restore } from './snapshot-restore.ts';

/** Result of a check of the whole file. */
interface Checked extends SnapshotHeader {
  readonly bytes: number;
  readonly records: number;
}

const NO_CONFIRMATION = 'no endpoint takes a confirmation: name a member';

const SAVE_OPTIONS = {
  stale: option({
    flags: '--stale',
    description:
      'after the loss of the majority: save the newest state among the running members, which may lack acknowledged writes, and counts as no backup',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

const save: CommandDeclaration<typeof SAVE_OPTIONS> = {
  name: 'save',
  summary: 'save the state of the cluster in a file',
  description:
    'Save the state of the cluster in FILE: keys, locks, counters, shard spaces and settings. A follower is asked first, and goes on working.\n' +
    'The command writes FILE.part, which gets its final name when it is complete, checked and on disk.\n' +
    'It then counts as a backup. With -, only you know when it is stored: run `kvorum snapshot confirm` then.\n' +
    'The snapshot has all values in clear text, but no secret.',
  args: [['<FILE>', 'a file, s3://BUCKET/NAME.kvorum, or -; a folder or prefix: its next backup']],
  options: SAVE_OPTIONS,
  examples: [
    ['kvorum snapshot save backup.kvorum', ''],
    ['kvorum snapshot save s3://backups/kvorum', 'credentials from the AWS_* variables'],
    ['kvorum snapshot save - | age -r KEY > backup.age', 'encrypted; see `kvorum snapshot confirm`'],
    ['kvorum snapshot save --stale survivor.kvorum', 'needs no leader'],
  ],
  run: async ({ args: [given = ''], values }) => {
    const connection = connectionOf(values);
    const { findOutput } = await import('../snapshot/snapshot-address.ts');
    const checked = await saveFromAny(connection, await findOutput(given, values), values.stale);
    if (checked.file === null) {
      console.error(`kvorum: saved ${shown(checked)}`);
      if (!values.stale) console.error('kvorum: it counts as a backup after `kvorum snapshot confirm`');
      return EXIT.ok;
    }
    if (!values.stale) await confirmOrWarn(connection);
    await printAnswer(values, checked, `saved ${shown(checked)} in ${checked.file}\n`);
    return EXIT.ok;
  },
};

const confirm: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'confirm',
  summary: 'tell the cluster that a backup is stored',
  description:
    'Tell the cluster that a backup is checked and stored, so that `kvorum doctor` and the alerts count it.\n' +
    '`kvorum snapshot save FILE` does so by itself. Run this as the last step of any other backup job.',
  args: [],
  options: CLIENT_OPTIONS,
  examples: [['kvorum snapshot confirm', 'after `kvorum snapshot save -`, curl or etcdctl']],
  run: async ({ values }) => {
    await confirmAtAny(connectionOf(values));
    await printAnswer(values, { confirmed: true }, 'confirmed the backup\n');
    return EXIT.ok;
  },
};

function warn(message: string): void {
  console.error(`kvorum: warning: ${printable(message)}`);
}

async function confirmOrWarn(connection: Connection): Promise<void> {
  await confirmAtAny(connection).catch((error: unknown) => {
    warn(`the file is complete, but not confirmed as a backup: ${messageOf(error)}; run \`kvorum snapshot confirm\``);
  });
}

/** Rejects ERR_NOT_FOUND only if all endpoints are agents. */
async function confirmAtAny(connection: Connection): Promise<void> {
  const { callJson } = await import('../requests/client.ts');
  const failures: unknown[] = [];
  for (const endpoint of connection.endpoints) {
    const request = { method: 'POST', path: '/v1/snapshot/confirm', repeatable: true } as const;
    try {
      await callJson({ ...connection, endpoints: [endpoint] }, request);
      return;
    } catch (error) {
      failures.push(error);
    }
  }
  for (const failure of failures) if (!KvorumError.is(failure, 'ERR_NOT_FOUND')) throw failure;
  throw new KvorumError('ERR_NOT_FOUND', NO_CONFIRMATION, { cause: failures[0] });
}

/** Tries one member after the other, as long as nothing was written. */
async function saveFromAny(
  connection: Connection,
  outputOf: (clusterId: string) => SnapshotOutput,
  isStale: boolean,
): Promise<Checked & { readonly file: string | null }> {
  const { followersFirst, newestSurvivors } = await import('../snapshot/snapshot-sources.ts');
  const { download } = await import('../requests/download.ts');
  const views = await (isStale ? newestSurvivors : followersFirst)(connection);
  const failures: unknown[] = [];
  for (const { endpoint, cluster } of views) {
    let file: AsyncIterable<Uint8Array>;
    try {
      file = await download(connection, endpoint, `/v1/snapshot${isStale ? '?consistency=stale' : ''}`);
    } catch (error) {
      failures.push(error);
      continue;
    }
    if (isStale) warn(`this is the state of ${cluster.name}: it may lack acknowledged writes, and counts as no backup`);
    const output = outputOf(cluster.clusterId);
    return { file: output.address, ...(await saveIn(await output.open(), file)) };
  }
  if (isStale) warn('the newest state was not saved: repeat the command, or stop its member to save an older state');
  throw failures[0];
}

async function saveIn(target: SnapshotTarget, file: AsyncIterable<Uint8Array>): Promise<Checked> {
  async function* copied(): AsyncGenerator<Uint8Array, void, undefined> {
    for await (const bytes of file) {
      await target.write(bytes);
      yield bytes;
    }
  }
  try {
    const checked = await check(copied());
    await target.finish();
    return checked;
  } catch (error) {
    await target.discard().catch((cause: unknown) => {
      warn(`the incomplete part was not removed: ${messageOf(cause)}`);
    });
    throw error;
  }
}

/** Checks a whole snapshot as a restore does. @throws KvorumError ERR_CORRUPT, ERR_DATA_VERSION */
async function check(file: AsyncIterable<Uint8Array>): Promise<Checked> {
  const { SnapshotReader } = await import('../../src/storage/snapshot-file/snapshot-reader.ts');
  const { checkBackup, originOfFile } = await import('../../src/node/backup/backup-check.ts');
  const reader = await SnapshotReader.open(file);
  await checkBackup(originOfFile(reader));
  return { ...reader.header, bytes: reader.bytes, records: reader.records };
}

/** Checks the content of a file in etcd's format as a restore does. */
async function checkEtcd(etcd: EtcdSnapshot, bytes: number) {
  const { checkLimits } = await import('../../src/node/backup/content-limits.ts');
  const { checkBackup, originOfEtcdFile } = await import('../../src/node/backup/backup-check.ts');
  await checkLimits(etcd);
  await checkBackup(originOfEtcdFile(etcd));
  return { format: 'etcd', revision: etcd.revision, hasChecksum: etcd.hasChecksum, bytes };
}

function shown({ revision, clusterId, time, leadMs = 0, bytes }: Checked): string {
  const written = time === 0 ? '' : `, last command ${new Date(time - leadMs).toISOString()}`;
  return `revision ${revision} of cluster ${clusterId}${written}, ${showMeasuredBytes(bytes)}`;
}

const VERIFY_OPTIONS = { ...COMPARED_SECRET_OPTION, ...BACKUP_TIME_OPTION, ...OUTPUT_OPTION } satisfies Options;

const verify: CommandDeclaration<typeof VERIFY_OPTIONS> = {
  name: 'verify',
  summary: 'check a snapshot',
  description:
    'Read the whole snapshot, and check it as a restore does. Exit code 1 if a byte or a record is damaged or missing.\nFILE may be a snapshot of etcd.',
  args: [FILE],
  options: VERIFY_OPTIONS,
  examples: [
    ['kvorum snapshot verify backup.kvorum', ''],
    ['kvorum snapshot verify s3://backups/kvorum', 'the newest backup'],
    ['age -d -i KEY backup.age | kvorum snapshot verify -', ''],
  ],
  run: async ({ args: [given = ''], values, given: sources }) => {
    const input = await (await import('../snapshot/snapshot-address.ts')).findSnapshot(given, values);
    const { address: path } = input;
    const { withEtcdSnapshot } = await import('../snapshot/etcd-snapshot.ts');
    const etcd = input.path === null ? null : await fromFile(path, () => withEtcdSnapshot(path, checkEtcd));
    if (etcd !== null) {
      const verdict = etcd.hasChecksum ? 'is complete' : 'is readable, and has no SHA-256';
      const text = `${path} ${verdict}: revision ${etcd.revision} of etcd, ${showMeasuredBytes(etcd.bytes)}\n`;
      await printAnswer(values, { file: path, ...etcd }, text);
      return EXIT.ok;
    }
    const checked = await input.read(check);
    await printAnswer(values, { file: path, ...checked }, `${path} is complete: ${shown(checked)}\n`);
    await warnOfOtherSecret(checked, () => comparedSecret({ values, given: sources }));
    return EXIT.ok;
  },
};

export const snapshot: CommandGroup = {
  name: 'snapshot',
  summary: 'back up the cluster, and restore backups',
  description: 'Back up the state of the cluster in a file, and restore or read such files.',
  commands: [save, confirm, list, verify, restore, get, ls],
};
