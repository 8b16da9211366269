/** `kvorum snapshot save | verify | restore | get | ls` */
import { createReadStream } from 'node:fs';

import type { EtcdSnapshot } from '../../src/etcd/bolt/etcd-import.ts';
import type { SnapshotHeader } from '../../src/storage/snapshot-file/snapshot-format.ts';
import type { Connection } from '../client.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../connection.ts';
import { EXIT } from '../exit.ts';
import type { Options } from '../options.ts';
import { printAnswer } from '../output/output.ts';
import { filePath, showMeasuredBytes } from '../parse.ts';
import { FILE, OUTPUT_OPTION, fromFile } from '../snapshot-input.ts';
import type { SnapshotTarget } from '../snapshot-target.ts';
import { get, ls } from './snapshot-keys.ts';
import { restore } from './snapshot-restore.ts';

/** Result of a check of the whole file. */
interface Checked extends SnapshotHeader {
  readonly bytes: number;
  readonly records: number;
}

const SAVE_OPTIONS = { ...CLIENT_OPTIONS } satisfies Options;

const save: CommandDeclaration<typeof SAVE_OPTIONS> = {
  name: 'save',
  summary: 'save the state of the cluster in a file',
  description:
    'Save the state of the cluster in FILE: keys, locks, counters, shard spaces and settings. The cluster goes on working.\n' +
    'The command writes FILE.part, which gets its final name when it is complete, checked and on disk.\n' +
    'The snapshot has all values in clear text, but no secret.',
  args: [['<FILE>', 'where to write; - for standard output']],
  options: SAVE_OPTIONS,
  examples: [
    ['kvorum snapshot save backup.kvorum', ''],
    ['kvorum snapshot save - | age -r KEY > backup.age', 'encrypted'],
  ],
  run: async ({ args: [given = ''], values }) => {
    const connection = connectionOf(values);
    const { standardOutput, checkFileTarget, openFileTarget } = await import('../snapshot-target.ts');
    const path = given === '-' ? null : filePath(given, { base: process.cwd() });
    if (path !== null) await checkFileTarget(path);
    const checked = await saveFromAny(connection, async () =>
      path === null ? standardOutput : await openFileTarget(path),
    );
    if (path === null) console.error(`kvorum: saved ${shown(checked)}`);
    else await printAnswer(values, { file: path, ...checked }, `saved ${shown(checked)} in ${path}\n`);
    return EXIT.ok;
  },
};

/**
 * Tries the endpoints, followers first, because the leader has more to do. Goes on to the next one
 * as long as nothing was written.
 */
async function saveFromAny(connection: Connection, openTarget: () => Promise<SnapshotTarget>): Promise<Checked> {
  const { allViews } = await import('../output/cluster-view.ts');
  const { download } = await import('../download.ts');
  const views = await allViews(connection);
  const isLeader = ({ cluster }: (typeof views)[number]): number => Number(cluster.leader === cluster.name);
  const failures: unknown[] = [];
  for (const { endpoint } of views.toSorted((a, b) => isLeader(a) - isLeader(b))) {
    let file: AsyncIterable<Uint8Array>;
    try {
      file = await download(connection, endpoint, '/v1/snapshot');
    } catch (error) {
      failures.push(error);
      continue;
    }
    return await saveIn(await openTarget(), file);
  }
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
    await target.discard();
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

function shown({ revision, clusterId, time, bytes }: Checked): string {
  const written = time === 0 ? '' : `, last command ${new Date(time).toISOString()}`;
  return `revision ${revision} of cluster ${clusterId}${written}, ${showMeasuredBytes(bytes)}`;
}

const verify: CommandDeclaration<typeof OUTPUT_OPTION> = {
  name: 'verify',
  summary: 'check a snapshot',
  description:
    'Read the whole snapshot, and check it as a restore does. Exit code 1 if a byte or a record is damaged or missing.\nFILE may be a snapshot of etcd.',
  args: [FILE],
  options: OUTPUT_OPTION,
  examples: [['kvorum snapshot verify backup.kvorum', '']],
  run: async ({ args: [given = ''], values }) => {
    const path = filePath(given, { base: process.cwd() });
    const { withEtcdSnapshot } = await import('../etcd-snapshot.ts');
    const etcd = await fromFile(path, () => withEtcdSnapshot(path, checkEtcd));
    if (etcd !== null) {
      const verdict = etcd.hasChecksum ? 'is complete' : 'is readable, and has no SHA-256';
      const text = `${path} ${verdict}: revision ${etcd.revision} of etcd, ${showMeasuredBytes(etcd.bytes)}\n`;
      await printAnswer(values, { file: path, ...etcd }, text);
      return EXIT.ok;
    }
    const checked = await fromFile(path, () => check(createReadStream(path)));
    await printAnswer(values, { file: path, ...checked }, `${path} is complete: ${shown(checked)}\n`);
    return EXIT.ok;
  },
};

export const snapshot: CommandGroup = {
  name: 'snapshot',
  summary: 'back up the cluster, and restore backups',
  description: 'Back up the state of the cluster in a file, and restore or read such files.',
  commands: [save, verify, restore, get, ls],
};
