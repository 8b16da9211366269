/**
 * The steps of one scheduled backup: store, read back, and delete older ones.
 *
 * The member verifies each record and their sum while it exports them. It does not rehearse the
 * restore, as `kvorum snapshot save` does: that needs a second index of all keys, and the member
 * itself runs on these records.
 */
import { createHash } from 'node:crypto';
import { hasResumed, lineOf, type Descent } from '../records/lineage.ts';
import { CHECKSUM, CONTINUED_BY, descentOf, FINAL, parseName, WITHDRAWN_BY } from './repository/catalog.ts';
import type { Backup, ListedBackup } from './repository/catalog.ts';
import { failure, type Repository } from './repository/repository.ts';

/** Headers that are read at the same time. */
const HEADERS_AT_ONCE = 16;

export interface Progress {
  /** Called after each step that has moved bytes or deleted a file. Throws to end the work. */
  readonly step: () => void;
  /** Reports a failure to remove a part, which the next backup repeats. */
  readonly warn: (error: unknown) => void;
}

/** Resolves with its size when the file is stored and read back, and has its checksum file. */
export async function storeBackup(
  repository: Repository,
  name: string,
  file: AsyncIterable<Uint8Array>,
  progress: Progress,
): Promise<number> {
  const { size, sha256 } = await write(repository, name, file, progress);
  await readBack(repository, name, sha256, progress).catch(async (error: unknown) => {
    // The file would be the newest backup, and each further attempt would add one.
    await repository.delete(name).catch(progress.warn);
    throw error;
  });
  await storeChecksum(repository, name, sha256, progress);
  return size;
}

/** Rejects with the reason `damaged` if the stored file has another SHA-256. */
export async function readBack(
  repository: Repository,
  name: string,
  sha256: string,
  progress: Progress,
): Promise<void> {
  const stored = createHash('sha256');
  for await (const bytes of repository.read(name)) {
    stored.update(bytes);
    progress.step();
  }
  if (stored.digest('hex') !== sha256)
    throw failure('damaged', `${repository.addressOf(name)} differs from the snapshot that was written to it`);
}

export function storeChecksum(repository: Repository, name: string, sha256: string, progress: Progress): Promise<void> {
  return storeLine(repository, name + CHECKSUM, `${sha256}  ${name}`, progress);
}

/** Stores a file of one line. */
export async function storeLine(repository: Repository, name: string, line: string, progress: Progress): Promise<void> {
  await write(repository, name, [Buffer.from(`${line}\n`)], progress);
}

/** Stores a file without reading it back. `isUrgent`: see `Repository.create`. */
export async function write(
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
 *
 * `resumed`: the cluster of `latest`, if the clusters that it has resumed count as its own. A
 * cluster from before any other restore never counts: it may have writes that this one lacks.
 */
export async function dropOlder(
  repository: Repository,
  latest: Backup,
  earlier: readonly ListedBackup[],
  keep: number,
  { step }: Progress,
  resumed: Descent | null = null,
): Promise<void> {
  const own = new Set([latest.clusterId, ...(resumed === null ? [] : await resumedBy(repository, resumed, earlier))]);
  const isOwn = (backup: Backup | null): boolean =>
    backup !== null && own.has(backup.clusterId) && !backup.isManual && backup.number <= latest.number;
  let newer = 1;
  for (const { name, isVerified, final } of earlier.filter(isOwn).toReversed()) {
    if (newer < keep) {
      newer += Number(isVerified);
      continue;
    }
    if (final !== undefined) await repository.delete(name + FINAL);
    const { continuedBy = [], withdrawnBy = [] } = final ?? {};
    for (const id of [...continuedBy, ...withdrawnBy]) await repository.delete(name + CONTINUED_BY + id);
    for (const id of withdrawnBy) await repository.delete(name + WITHDRAWN_BY + id);
    await repository.delete(name + CHECKSUM);
    await repository.delete(name);
    step();
  }
  for await (const leftover of repository.leftovers()) {
    if (isOwn(parseName(leftover.name.replace(CHECKSUM, '')))) await leftover.discard();
    step();
  }
}

/** Returns the ids of the earlier clusters of a line, as far as they may have backups. */
async function resumedBy(repository: Repository, cluster: Descent, backups: readonly Backup[]): Promise<string[]> {
  const { resumptions } = lineOf(cluster);
  if (resumptions === 0) return [];
  const ids = cluster.lineage!.ancestors.slice(-resumptions);
  if (ids.length === resumptions) return ids;
  const unknown = backups.filter(({ clusterId }) => clusterId !== cluster.clusterId && !ids.includes(clusterId));
  const names = [...new Map(unknown.map(({ clusterId, name }) => [clusterId, name])).values()];
  while (names.length > 0) {
    const descents = await Promise.all(names.splice(0, HEADERS_AT_ONCE).map((name) => descentOf(repository, name)));
    for (const other of descents) if (other !== null && hasResumed(cluster, other)) ids.push(other.clusterId);
  }
  return ids;
}
