/**
 * The steps of one scheduled backup: store, read back, and delete older ones.
 *
 * The member verifies each record and their sum while it exports them. It does not rehearse the
 * restore, as `kvorum snapshot save` does: that needs a second index of all keys, and the member
 * itself runs on these records.
 */
import { createHash } from 'node:crypto';
import { CHECKSUM, CONTINUED_BY, FINAL, parseName, type Backup, type ListedBackup } from './repository/catalog.ts';
import { failure, reasonOf, type Repository } from './repository/repository.ts';

export interface Progress {
  /** Called after each step that has moved bytes or deleted a file. Throws to end the work. */
  readonly step: () => void;
  /** Reports a failure to remove a part, which the next backup repeats. */
  readonly warn: (error: unknown) => void;
}

/**
 * Resolves with its size when the file is stored and read back, and has its checksum file.
 *
 * `isLate`: for a backup that no later one can replace. Its file stays unless it is known to be
 * damaged, and is left unverified once this returns true.
 */
export async function storeBackup(
  repository: Repository,
  name: string,
  file: AsyncIterable<Uint8Array>,
  progress: Progress,
  isLate?: () => boolean,
): Promise<number> {
  const { size, sha256 } = await write(repository, name, file, progress, isLate !== undefined);
  try {
    const stored = createHash('sha256');
    for await (const bytes of repository.read(name)) {
      if (isLate?.() === true) return size;
      stored.update(bytes);
      progress.step();
    }
    if (stored.digest('hex') !== sha256) {
      throw failure('damaged', `${repository.addressOf(name)} differs from the snapshot that was written to it`);
    }
  } catch (error) {
    if (isLate !== undefined && reasonOf(error) !== 'damaged') throw error;
    // The file would be the newest backup, and each further attempt would add one.
    await repository.delete(name).catch(progress.warn);
    throw error;
  }
  await storeLine(repository, name + CHECKSUM, `${sha256}  ${name}`, progress);
  return size;
}

/** Stores a file of one line. */
export async function storeLine(repository: Repository, name: string, line: string, progress: Progress): Promise<void> {
  await write(repository, name, [Buffer.from(`${line}\n`)], progress);
}

async function write(
  repository: Repository,
  name: string,
  file: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  { step, warn }: Progress,
  isUrgent = false,
): Promise<{ readonly size: number; readonly sha256: string }> {
  const hash = createHash('sha256');
  let size = 0;
  const target = await repository.create(name, isUrgent);
  try {
    for await (const bytes of file) {
      hash.update(bytes);
      size += bytes.length;
      await target.write(bytes);
      step();
    }
    await target.finish();
  } catch (error) {
    await target.discard().catch(warn);
    throw error;
  }
  return { size, sha256: hash.digest('hex') };
}

/**
 * Deletes each scheduled backup of this cluster that has `keep` verified ones after it, and what
 * interrupted backups have left. `earlier`: the list before `latest` began.
 */
export async function dropOlder(
  repository: Repository,
  latest: Backup,
  earlier: readonly ListedBackup[],
  keep: number,
  { step }: Progress,
): Promise<void> {
  const isOwn = (backup: Backup | null): boolean =>
    backup?.clusterId === latest.clusterId && !backup.isManual && backup.number <= latest.number;
  let newer = 1;
  for (const { name, isVerified, final } of earlier.filter(isOwn).toReversed()) {
    if (newer < keep) {
      newer += Number(isVerified);
      continue;
    }
    if (final !== undefined) await repository.delete(name + FINAL);
    for (const clusterId of final?.continuedBy ?? []) await repository.delete(name + CONTINUED_BY + clusterId);
    await repository.delete(name + CHECKSUM);
    await repository.delete(name);
    step();
  }
  for await (const leftover of repository.leftovers()) {
    if (isOwn(parseName(leftover.name.replace(CHECKSUM, '')))) await leftover.discard();
    step();
  }
}
