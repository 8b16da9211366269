/**
 * The mark of a final backup says that the backup has every acknowledged write (ADR 0078).
 *
 *     NAME.final                  the cluster has stopped; the file has the index of its last write
 *     NAME.continued-by-CLUSTER   that cluster has gone on, so the mark has ended
 *     NAME.withdrawn-by-CLUSTER   that cluster will never go on, so its claim does not count
 *
 * Each step adds a file, and none deletes one, because an upload may arrive after its writer has
 * given up. The second file is a claim, which decides between a disk that returns and instances
 * that resume. Each stores its claim and then lists, so at most one finds no other (mark-guard.ts).
 */
import { KvorumError } from '../../errors.ts';
import { descendsFrom, hasResumed, type Descent } from '../records/lineage.ts';
import {
  CONTINUED_BY,
  FINAL,
  headerOf,
  listBackups,
  newestBackup,
  parseName,
  WITHDRAWN_BY,
} from './repository/catalog.ts';
import { failure, type Repository } from './repository/repository.ts';
import { storeLine, type Progress } from './store-backup.ts';

/** `index`: no command follows this entry of the log. */
export function storeMark(repository: Repository, name: string, index: number, progress: Progress): Promise<void> {
  return storeLine(repository, name + FINAL, String(index), progress);
}

/**
 * Returns the name of the newest backup if it has every write. Otherwise rejects with
 * ERR_BOOTSTRAP_CONFLICT, or as `newestBackup`.
 */
export async function findFinalBackup(repository: Repository): Promise<string> {
  const backups = await listBackups(repository);
  const place = repository.addressOf('');
  if (backups.length === 0)
    throw conflict(
      `${place} has no backup. Check that place. For a first cluster, run \`kvorum found\` without --if-needed`,
    );
  const { name } = await newestBackup(repository, backups);
  const { final } = backups.at(-1)!;
  const refusal = (why: string, details = {}): KvorumError =>
    conflict(
      `writes may be missing in the newest backup, ${repository.addressOf(name)}: ${why}. If no instance or disk has ` +
        `newer data, accept the loss with \`kvorum found ${place}\``,
      details,
    );
  if (final?.isMarked !== true)
    throw refusal('it is not final, so its cluster runs, was killed, or could not store a final backup');
  const [other] = final.continuedBy;
  if (other !== undefined)
    throw refusal(`cluster ${other} has gone on after it, and has stored no backup since`, { claimedBy: other });
  let mark = '';
  for await (const bytes of repository.read(name + FINAL)) mark += Buffer.from(bytes).toString();
  // A former leader may have chosen the same name in the same second.
  const isComplete = (await headerOf(repository, name)).index >= Number.parseInt(mark, 10);
  if (!isComplete) throw refusal('it does not match its mark');
  return name;
}

/** True if a cluster has stopped with a final backup, and has not gone on since. */
export async function hasEnded(repository: Repository, cluster: Descent): Promise<boolean> {
  const newest = (await listBackups(repository)).at(-1);
  if (newest === undefined) return false;
  if (newest.clusterId !== cluster.clusterId) return hasResumed(await headerOf(repository, newest.name), cluster);
  return newest.final?.isMarked === true && newest.final.continuedBy.length === 0;
}

export interface Claims {
  /** `obsolete`: the cluster has gone on long ago, and has deleted the backup. */
  readonly own: 'absent' | 'stored' | 'withdrawn' | 'obsolete';
  /** Why the cluster must not go on, or null. */
  readonly conflict: string | null;
}

/** Lists the claims of a backup, for a cluster that has stored it or has restored it. */
export async function listClaims(
  repository: Repository,
  name: string,
  cluster: Descent,
  claimant: string,
): Promise<Claims> {
  const backups = await listBackups(repository);
  const [address, backup, newest] = [
    repository.addressOf(name),
    backups.find((one) => one.name === name),
    backups.at(-1),
  ];
  const { continuedBy = [], withdrawnBy = [] } = backup?.final ?? {};
  const own = continuedBy.includes(claimant) ? 'stored' : withdrawnBy.includes(claimant) ? 'withdrawn' : 'absent';
  const lostTo = (id: string): Claims => ({
    own,
    conflict: `cluster ${id} has gone on after the final backup ${address}`,
  });
  const other = continuedBy.find((id) => id !== claimant);
  if (other !== undefined) return lostTo(other);
  if (newest?.name === name) return { own, conflict: null };
  if (newest?.clusterId === cluster.clusterId) return { own: backup === undefined ? 'obsolete' : own, conflict: null };
  if (parseName(name)?.clusterId !== cluster.clusterId) return { own, conflict: `${address} is not the newest backup` };
  // The files of former clusters may be deleted. A later backup still names its ancestors.
  if (newest !== undefined && descendsFrom(await headerOf(repository, newest.name), cluster))
    return lostTo(newest.clusterId);
  if (backup === undefined) throw failure('refused', `${address} is missing`);
  return { own, conflict: null };
}

export function storeClaim(repository: Repository, name: string, claimant: string, progress: Progress): Promise<void> {
  return storeLine(repository, name + CONTINUED_BY + claimant, claimant, progress);
}

export function storeWithdrawal(
  repository: Repository,
  name: string,
  claimant: string,
  progress: Progress,
): Promise<void> {
  return storeLine(repository, name + WITHDRAWN_BY + claimant, claimant, progress);
}

/**
 * Ends the mark of the newest backup for a cluster that a person has made. Among ephemeral nodes it
 * also ends a missing mark: the last disk may have noted one whose upload has failed.
 */
export async function endMark(
  repository: Repository,
  clusterId: string,
  progress: Progress,
  isEphemeral: boolean,
): Promise<void> {
  const newest = (await listBackups(repository)).at(-1);
  if (newest === undefined || (newest.final?.continuedBy.includes(clusterId) ?? !isEphemeral)) return;
  await storeClaim(repository, newest.name, clusterId, progress);
}

function conflict(message: string, details = {}): KvorumError {
  return new KvorumError('ERR_BOOTSTRAP_CONFLICT', message, { details });
}
