/**
 * Names of the backups in a repository, and the choice of the newest.
 *
 *     000042-20261220T113905Z-8439032774132724849.kvorum
 *     number time             cluster
 *
 * A clock may be days off, so the number gives the order: a writer lists the repository, takes the
 * next number, and only then its snapshot. The time is for people and for the schedule. A backup of
 * `kvorum snapshot save` has `-manual` before its extension, and is never deleted.
 *
 * A scheduled backup gets a second file, with its SHA-256, after it was read back. A writer may die
 * before that, so only a backup with this file takes the place of an older one.
 *
 * A final backup has further files beside it: see final-mark.ts.
 */
import { KvorumError } from '../../../errors.ts';
import type { SnapshotHeader } from '../../../storage/snapshot-file/snapshot-format.ts';
import { SnapshotReader } from '../../../storage/snapshot-file/snapshot-reader.ts';
import { descendsFrom, type Descent } from '../../records/lineage.ts';
import { reasonOf, type Repository } from './repository.ts';

const NAME = /^(\d{6,15})-(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z-(\d{1,20})(-manual)?\.kvorum$/u;

/** End of the name of the file with the checksum, in the format of `sha256sum`. */
export const CHECKSUM = '.sha256';

/** End of the name of the mark of a final backup. */
export const FINAL = '.final';
/** Part of the name of the file that ends a mark. The id of a cluster follows it. */
export const CONTINUED_BY = '.continued-by-';
/** Part of the name of the file that cancels the former one, permanently. The same id follows. */
export const WITHDRAWN_BY = '.withdrawn-by-';
const CLAIM = /^(.+)\.(continued|withdrawn)-by-(\d+)$/u;

export interface Backup {
  readonly name: string;
  readonly number: number;
  /** Start of the backup, rounded down to a second. */
  readonly timeMs: number;
  readonly clusterId: string;
  readonly isManual: boolean;
}

export interface ListedBackup extends Backup {
  readonly isVerified: boolean;
  readonly final?: {
    /** Its cluster has stopped with this backup. */
    readonly isMarked: boolean;
    /** Claimants that have gone on since, or are about to. */
    readonly continuedBy: readonly string[];
    /** Claimants that will never go on. */
    readonly withdrawnBy: readonly string[];
  };
}

/** Returns null for the name of any other file. */
export function parseName(name: string): Backup | null {
  const [, number, year, month, day, hour, minute, second, clusterId, manual] = NAME.exec(name) ?? [];
  const timeMs = Date.parse(`${year}-${month}-${day}T${hour}:${minute}:${second}Z`);
  if (clusterId === undefined || Number.isNaN(timeMs)) return null;
  return { name, number: Number(number), timeMs, clusterId, isManual: manual !== undefined };
}

/** Returns the backup that follows all of `backups`. */
export function nextBackup(backups: readonly Backup[], of: Omit<Backup, 'name' | 'number'>, step = 1): Backup {
  const number = String((backups.at(-1)?.number ?? 0) + step).padStart(6, '0');
  const time = new Date(of.timeMs).toISOString().replaceAll(/[:-]|\.\d+/gu, '');
  return parseName(`${number}-${time}-${of.clusterId}${of.isManual ? '-manual' : ''}.kvorum`)!;
}

/** Returns the backups of all clusters, the oldest first. */
export async function listBackups(repository: Repository): Promise<ListedBackup[]> {
  const backups: Backup[] = [];
  const others = new Set<string>();
  const claims = new Map<string, string[]>();
  for await (const name of repository.list()) {
    const backup = parseName(name);
    const [, claimed, kind, id] = CLAIM.exec(name) ?? [];
    if (backup !== null) backups.push(backup);
    else if (id !== undefined) claims.getOrInsert(`${kind} ${claimed}`, []).push(id);
    else if (name.endsWith(`.kvorum${CHECKSUM}`) || name.endsWith(`.kvorum${FINAL}`)) others.add(name);
  }
  return backups
    .map((backup): ListedBackup => {
      const withdrawnBy = claims.get(`withdrawn ${backup.name}`) ?? [];
      const continuedBy = (claims.get(`continued ${backup.name}`) ?? []).filter((id) => !withdrawnBy.includes(id));
      const isMarked = others.has(backup.name + FINAL);
      const isFinal = isMarked || continuedBy.length + withdrawnBy.length > 0;
      return {
        ...backup,
        isVerified: others.has(backup.name + CHECKSUM),
        ...(isFinal && { final: { isMarked, continuedBy, withdrawnBy } }),
      };
    })
    .sort((a, b) => a.number - b.number || a.timeMs - b.timeMs);
}

/**
 * Returns the newest of `backups`, which is not empty. Rejects with ERR_CONFIG if they are of
 * several clusters, unless the newest continues all others after a restore. Otherwise the backup of
 * another cell, or of a cluster that began anew after the loss of all disks, would be restored.
 */
export async function newestBackup(repository: Repository, backups: readonly Backup[]): Promise<Backup> {
  const newest = backups.at(-1)!;
  const byCluster = new Map(backups.map((backup) => [backup.clusterId, backup]));
  if (byCluster.size === 1) return newest;
  const { ancestors, descents } = await ancestorsOf(repository, newest, byCluster);
  // An ancestor that still makes backups is alive, and the newer cluster is a copy for a drill.
  const first = backups.find(({ clusterId }) => clusterId === newest.clusterId)!;
  const continued = new Set([newest.clusterId, ...ancestors]);
  const isContinued = async ({ clusterId, name, final }: Backup & Pick<ListedBackup, 'final'>): Promise<boolean> => {
    if (continued.has(clusterId)) return true;
    const descent = await descentOf(repository, name);
    // An archived backup may outlive every list of ancestors, and must not stop automatic wakes.
    if (descent === null && descents[0]?.lineage?.isResumed === true) return true;
    if (descent !== null && descents.some((later) => descendsFrom(later, descent))) return true;
    // A founding from an earlier backup leaves stopped clusters behind that are no ancestors.
    const successors = final?.isMarked === true && !final.continuedBy.includes(clusterId) ? final.continuedBy : [];
    if (!successors.some((id) => continued.has(id))) return false;
    // Its own ancestors need its header, because a claim after a collision names no cluster.
    if (descent !== null) descents.push(descent);
    return true;
  };
  const candidates: Backup[] = [];
  for (const backup of [...byCluster.values()].sort((a, b) => b.number - a.number)) {
    if (backup.number < first.number && (await isContinued(backup))) continued.add(backup.clusterId);
    else candidates.unshift(backup);
  }
  if (candidates.length === 1) return newest;
  const lines = candidates.map(({ name, clusterId }) => `\n  ${repository.addressOf(name)} (cluster ${clusterId})`);
  throw new KvorumError(
    'ERR_CONFIG',
    `${repository.addressOf('')} has backups of ${candidates.length} clusters. Name the newest of the right one:${lines.join('')}`,
  );
}

/**
 * Returns the ancestors that the newest backup names, and the headers that were read for them. A
 * header of 0.7.0 has no line, and names only the latest ancestors. Then the header of the oldest
 * one names those before it.
 */
async function ancestorsOf(
  repository: Repository,
  newest: Backup,
  byCluster: ReadonlyMap<string, Backup>,
): Promise<{ readonly ancestors: ReadonlySet<string>; readonly descents: Descent[] }> {
  const [ancestors, descents] = [new Set<string>(), [] as Descent[]];
  const isExplained = (id: string): boolean => id === newest.clusterId || ancestors.has(id);
  for (let next: Backup | undefined = newest; next !== undefined && ![...byCluster.keys()].every(isExplained);) {
    const descent: Descent | null = await (next === newest ? headerOf : descentOf)(repository, next.name);
    const named: readonly string[] = descent?.lineage?.ancestors ?? [];
    if (descent !== null) descents.push(descent);
    [next] = named.flatMap((id) => (isExplained(id) ? [] : (byCluster.get(id) ?? [])));
    for (const id of [...named, ...(descent?.lineage?.lines ?? []).map((line) => line.id)]) ancestors.add(id);
  }
  return { ancestors, descents };
}

/** Returns null for a backup that is damaged, archived or deleted, and so proves no relation. */
export function descentOf(repository: Repository, name: string): Promise<Descent | null> {
  return headerOf(repository, name).catch((error: unknown) => {
    if (KvorumError.is(error, 'ERR_CORRUPT') || reasonOf(error) === 'refused') return null;
    throw error;
  });
}

/**
 * Returns the last of `backups` that began at or before a time. Throws ERR_NOT_FOUND if all are
 * later. Throws ERR_CONFIG if a wrong clock has put a later time before it: one of the two times
 * is wrong, so the backup may have the very mistake that its reader wants to undo.
 */
export function backupAt(
  repository: Pick<Repository, 'addressOf'>,
  backups: readonly Backup[],
  timeMs: number,
): Backup {
  const time = new Date(timeMs).toISOString();
  const found = backups.findLast((backup) => backup.timeMs <= timeMs);
  if (found === undefined) {
    const oldest = repository.addressOf(backups[0]!.name);
    throw new KvorumError('ERR_NOT_FOUND', `there is no backup from before ${time}: the oldest is ${oldest}`);
  }
  const later = backups.find((backup) => backup.timeMs > timeMs && backup.number < found.number);
  if (later === undefined) return found;
  throw new KvorumError(
    'ERR_CONFIG',
    `cannot tell the backup of ${time}, because a clock was wrong: ${repository.addressOf(found.name)} follows ` +
      `${later.name}. Name a file of \`kvorum snapshot list\``,
  );
}

export function headerOf(repository: Repository, name: string): Promise<SnapshotHeader> {
  return withFile(repository.read(name), async (file) => (await SnapshotReader.open(file)).header);
}

/** Calls `use`, and then closes the file, even if it was not read to its end. */
export async function withFile<T>(
  file: AsyncIterable<Uint8Array>,
  use: (file: AsyncIterable<Uint8Array>) => Promise<T>,
): Promise<T> {
  const iterator = file[Symbol.asyncIterator]();
  try {
    return await use({ [Symbol.asyncIterator]: () => iterator });
  } finally {
    await iterator.return?.();
  }
}
