/**
 * Addresses of snapshots on the command line: a file, an object in a bucket, `-`, or a repository,
 * which is a folder or a prefix. A repository stands for its newest backup, or for its next one.
 */
import { createReadStream, createWriteStream, rmSync } from 'node:fs';
import { mkdtemp, stat } from 'node:fs/promises';
import path from 'node:path';
import { pipeline } from 'node:stream/promises';

import { KvorumError } from '../../src/errors.ts';
import type { ListedBackup } from '../../src/node/backup/repository/catalog.ts';
import { backupAt, listBackups, newestBackup, nextBackup, withFile } from '../../src/node/backup/repository/catalog.ts';
import { openFileTarget } from '../../src/node/backup/repository/file-target.ts';
import { openRepository } from '../../src/node/backup/repository/open-repository.ts';
import type { Repository, SnapshotTarget } from '../../src/node/backup/repository/repository.ts';
import { hasScheme, parseBucketAddress } from '../../src/node/options/backup-options.ts';
import { UsageError } from '../exit.ts';
import { write } from '../output/output.ts';
import { filePath, type TimeOrAge } from '../parsing/parse.ts';
import { fromFile } from './snapshot-input.ts';
import { workFolder } from '../undo/work-folder.ts';

export interface SnapshotInput {
  /** Path or URL, for messages. */
  readonly address: string;
  /** Null unless it is a file of this machine. */
  readonly path: string | null;
  /** Calls `use` with the bytes. Errors of the content name the address. */
  read<T>(use: (file: AsyncIterable<Uint8Array>) => Promise<T>): Promise<T>;
}

export interface SnapshotOutput {
  /** Null for standard output. */
  readonly address: string | null;
  open(): Promise<SnapshotTarget>;
}

/** Values of `--config` and `--time`. */
export interface PlaceOptions {
  readonly config: string | undefined;
  readonly time?: TimeOrAge | undefined;
}

/** A file, or the repository itself if `name` is null. */
type Place = { readonly file: string } | { readonly repository: Repository; readonly name: string | null };

async function placeOf(given: string, config: string | undefined): Promise<Place> {
  if (hasScheme(given)) {
    const { bucket, key } = parseBucketAddress(given);
    // The AWS SDK reads only the variables of the process.
    Object.assign(process.env, (await import('./bucket-variables.ts')).bucketVariables(bucket, config, process.env));
    const isObject = key.endsWith('.kvorum') && !given.trim().endsWith('/');
    if (!isObject) return { repository: await openRepository({ bucket, key }), name: null };
    const cut = key.lastIndexOf('/');
    return {
      repository: await openRepository({ bucket, key: key.slice(0, Math.max(0, cut)) }),
      name: key.slice(cut + 1),
    };
  }
  const file = filePath(given, { base: process.cwd() });
  const isFolder = given.endsWith('/') || (await stat(file).catch(() => null))?.isDirectory() === true;
  return isFolder ? { repository: await openRepository(file), name: null } : { file };
}

/** Rejects with ERR_NOT_FOUND for a repository without backups. */
async function backupsIn(repository: Repository): Promise<readonly ListedBackup[]> {
  const backups = await listBackups(repository);
  if (backups.length > 0) return backups;
  const address = repository.addressOf('');
  const advice = hasScheme(address) ? 'check the prefix, or name an object that ends with .kvorum' : 'name a file';
  throw new KvorumError('ERR_NOT_FOUND', `there is no backup in ${address}: ${advice}`);
}

/** Rejects with a UsageError if the address is that of a file. */
export async function findRepository(given: string, { config }: PlaceOptions, advice = ''): Promise<Repository> {
  const place = await placeOf(given, config);
  if ('file' in place || place.name !== null) throw new UsageError(`${given} is no folder and no prefix${advice}`);
  return place.repository;
}

/** Returns the backups of a repository, the oldest first. Rejects as `backupsIn`. */
export async function findBackups(
  given: string,
  options: PlaceOptions,
): Promise<readonly (ListedBackup & { readonly address: string })[]> {
  const repository = await findRepository(given, options, '; `kvorum snapshot ls` lists the keys of one snapshot');
  return (await backupsIn(repository)).map((backup) => ({ ...backup, address: repository.addressOf(backup.name) }));
}

/** Rejects as `backupsIn`, `newestBackup` and `backupAt`. */
export async function findSnapshot(given: string, { config, time }: PlaceOptions): Promise<SnapshotInput> {
  const place = given === '-' ? null : await placeOf(given, config);
  if (time !== undefined && (place === null || 'file' in place || place.name !== null)) {
    throw new UsageError(`--time chooses a backup in a folder or prefix, and ${given} is neither`);
  }
  if (place === null) {
    if (process.stdin.isTTY) throw new UsageError('- reads a snapshot from standard input, which is a terminal');
    return inputOf('standard input', null, () => process.stdin);
  }
  if ('file' in place) return inputOf(place.file, place.file, () => createReadStream(place.file));
  const { repository } = place;
  const { name, advice } = place.name === null ? await choose(repository, time) : { name: place.name, advice: '' };
  const address = repository.addressOf(name);
  return inputOf(address, hasScheme(given) ? null : address, () => repository.read(name), advice);
}

/** Returns the name of a backup, and advice for the case that it is damaged. */
async function choose(repository: Repository, time?: TimeOrAge): Promise<{ name: string; advice: string }> {
  const backups = await backupsIn(repository);
  // Even with a time, because this refuses the backups of unrelated clusters.
  let chosen = await fromFile(repository.addressOf(backups.at(-1)!.name), () => newestBackup(repository, backups));
  if (time !== undefined) {
    chosen = backupAt(repository, backups, typeof time === 'number' ? time : Math.max(0, Date.now() - time.agoMs));
    console.error(`kvorum: --time chose ${repository.addressOf(chosen.name)}`);
  }
  const before = backups.findLast(({ clusterId, number }) => clusterId === chosen.clusterId && number < chosen.number);
  const advice = before === undefined ? '' : `. The backup before it is ${repository.addressOf(before.name)}`;
  return { name: chosen.name, advice };
}

function inputOf(
  address: string,
  file: string | null,
  open: () => AsyncIterable<Uint8Array>,
  advice = '',
): SnapshotInput {
  return { address, path: file, read: (use) => fromFile(address, () => withFile(open(), use), advice) };
}

/**
 * Calls `use` with a file of this machine, for readers that jump in it. Any other snapshot is
 * copied into a private folder of the user, and removed afterwards.
 */
export async function withLocalFile<T>(input: SnapshotInput, use: (file: string) => Promise<T>): Promise<T> {
  if (input.path !== null) return await use(input.path);
  const folder = await mkdtemp(path.join(workFolder(), 'download-'));
  const remove = (): void => rmSync(folder, { recursive: true, force: true });
  // The copy has all values, so it must not outlast a Ctrl-C.
  const interrupted = (signal: NodeJS.Signals): void => {
    remove();
    process.kill(process.pid, signal);
  };
  process.once('SIGINT', interrupted).once('SIGTERM', interrupted).once('exit', remove);
  try {
    const file = path.join(folder, 'snapshot');
    await input.read((bytes) => pipeline(bytes, createWriteStream(file, { mode: 0o600 })));
    return await use(file);
  } finally {
    process.off('SIGINT', interrupted).off('SIGTERM', interrupted).off('exit', remove);
    remove();
  }
}

/** Checks the address. The result gives the place for a snapshot of a cluster. */
export async function findOutput(
  given: string,
  { config, stale: isStale }: PlaceOptions & { readonly stale: boolean },
): Promise<(clusterId: string) => SnapshotOutput> {
  if (given === '-') {
    const target = { write, finish: () => Promise.resolve(), discard: () => Promise.resolve() };
    return () => ({ address: null, open: () => Promise.resolve(target) });
  }
  const place = await placeOf(given, config);
  if ('file' in place) return () => ({ address: place.file, open: () => openFileTarget(place.file) });
  if (isStale && place.name === null) {
    throw new UsageError(
      `--stale needs the name of a file: in ${given}, an old state would count as the newest backup`,
    );
  }
  const { repository } = place;
  const backups = place.name === null ? await listBackups(repository) : [];
  return (clusterId) => {
    const name = place.name ?? nextBackup(backups, { clusterId, timeMs: Date.now(), isManual: true }).name;
    return { address: repository.addressOf(name), open: () => repository.create(name) };
  };
}
