/**
 * The mark of a final backup says that the backup has every acknowledged write (ADR 0078).
 *
 *     NAME.final                  the cluster has stopped; the file has the index of its last write
 *     NAME.continued-by-CLUSTER   that cluster has gone on, so the mark has ended
 *
 * A second file ends the mark, and not a deletion: the upload of the mark may arrive after its
 * writer has restarted. The second file also decides between a disk that returns and a cluster that
 * is founded from the backup. Each stores its file and then lists, so at most one finds no other.
 */
import { KvorumError } from '../../errors.ts';
import { CONTINUED_BY, FINAL, headerOf, listBackups, newestBackup, type Backup } from './repository/catalog.ts';
import { failure, type Repository } from './repository/repository.ts';
import { storeLine, type Progress } from './store-backup.ts';

/** `index`: no command follows this entry of the log. */
export function storeMark(repository: Repository, name: string, index: number, progress: Progress): Promise<void> {
  return storeLine(repository, name + FINAL, String(index), progress);
}

/**
 * Returns the name of the newest backup if it has every write. Otherwise rejects with
 * ERR_BOOTSTRAP_CONFLICT, or as `newestBackup`. `successor`: a cluster that has not written yet.
 */
export async function findFinalBackup(repository: Repository, successor?: string): Promise<string> {
  const backups = await listBackups(repository);
  const place = repository.addressOf('');
  if (backups.length === 0)
    throw conflict(
      `${place} has no backup. Check that place. For a first cluster, run \`kvorum found\` without --if-needed`,
    );
  const { name } = await newestBackup(repository, backups);
  const { final } = backups.at(-1)!;
  const refusal = (why: string): KvorumError =>
    conflict(
      `writes may be missing in the newest backup, ${repository.addressOf(name)}: ${why}. If no instance or disk has ` +
        `newer data, accept the loss with \`kvorum found ${place}\``,
    );
  if (final?.isMarked !== true)
    throw refusal('it is not final, so its cluster runs, was killed, or could not store a final backup');
  const other = final.continuedBy.find((id) => id !== successor);
  if (other !== undefined) throw refusal(`cluster ${other} has gone on after it, and has stored no backup since`);
  let mark = '';
  for await (const bytes of repository.read(name + FINAL)) mark += Buffer.from(bytes).toString();
  // A former leader may have chosen the same name in the same second.
  const isComplete = (await headerOf(repository, name)).index >= Number.parseInt(mark, 10);
  if (!isComplete) throw refusal('it does not match its mark');
  return name;
}

/** Ends a mark for one cluster. Rejects with ERR_BOOTSTRAP_CONFLICT if another has ended it too. */
export async function claimMark(
  repository: Repository,
  name: string,
  clusterId: string,
  progress: Progress,
): Promise<void> {
  /** The owner may have deleted the files of former clusters. A later backup still names them. */
  const successorOf = async (id: string, newest: Backup | undefined): Promise<string | undefined> => {
    if (newest === undefined || newest.name === name) return undefined;
    const { lineage } = await headerOf(repository, newest.name);
    return lineage?.ancestors.includes(id) === true ? newest.clusterId : undefined;
  };
  const isClaimed = async (): Promise<boolean> => {
    const backups = await listBackups(repository);
    const backup = backups.find((one) => one.name === name);
    const { continuedBy = [] } = backup?.final ?? {};
    const rival = continuedBy.find((id) => id !== clusterId) ?? (await successorOf(clusterId, backups.at(-1)));
    if (rival !== undefined)
      throw conflict(`cluster ${rival} has gone on after the final backup ${repository.addressOf(name)}`);
    if (backup === undefined) throw failure('refused', `${repository.addressOf(name)} is missing`);
    return continuedBy.length > 0;
  };
  if (await isClaimed()) return;
  await storeLine(repository, name + CONTINUED_BY + clusterId, clusterId, progress);
  if (!(await isClaimed())) throw failure('unreachable', `${repository.addressOf('')} does not list a stored file yet`);
}

/**
 * Ends the mark of the newest backup for a cluster that a person has made. Among ephemeral nodes it
 * also ends a missing mark: the last disk may have noted one whose upload has failed.
 */
export async function endMark(
  repository: Repository,
  clusterId: string,
  progress: Progress,
  isEphemeral = true,
): Promise<void> {
  const newest = (await listBackups(repository)).at(-1);
  if (newest === undefined || (newest.final?.continuedBy.includes(clusterId) ?? !isEphemeral)) return;
  await storeLine(repository, newest.name + CONTINUED_BY + clusterId, clusterId, progress);
}

function conflict(message: string): KvorumError {
  return new KvorumError('ERR_BOOTSTRAP_CONFLICT', message);
}
