/** Checks the option `backup`, and the addresses of backups. */
import path from 'node:path';
import type { NodeOptions } from '../../api/kvorum-node.ts';
import { parseDuration } from '../../base/duration.ts';
import { cleanText } from '../../base/user-input.ts';
import { badConfig } from '../../errors.ts';
import type { BucketAddress } from '../types/backup-place.ts';

export const BACKUP_EVERY_BOUNDS = [1000, 366 * 86_400_000] as const;
export const MAX_KEPT_BACKUPS = 100_000;
const DEFAULT_EVERY_MS = 3_600_000;
/** Three days at the default interval, so that a mistake of Friday can be undone on Monday. */
const DEFAULT_KEEP = 72;

export type { BucketAddress };

export interface BackupPlan {
  /** Absolute path of a folder, or a prefix in a bucket. */
  readonly to: string | BucketAddress;
  readonly everyMs: number;
  readonly keep: number;
  readonly resume: boolean;
}

/** Returns true for text such as `s3://…`, which is no path. */
export function hasScheme(text: string): boolean {
  return /^[a-z][a-z0-9+]+:\/\//iu.test(cleanText(text).text);
}

/** Throws ERR_CONFIG. The message does not repeat the text, which may contain a password. */
export function parseBucketAddress(text: string): BucketAddress {
  const [, bucket = '', key = ''] = /^s3:\/\/([^/]*)(.*)$/isu.exec(cleanText(text).text) ?? [];
  if (!/^[A-Za-z0-9][\w.-]{1,254}$/u.test(bucket) || /[@?]/u.test(key)) {
    throw badConfig(
      'the address of a backup must be a path or s3://BUCKET/PREFIX, without @ and ?. Give the server in ' +
        'AWS_ENDPOINT_URL, and the keys in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY',
    );
  }
  const parts = key.split('/').filter((part) => part !== '');
  // A URL would drop these parts, and so name another object.
  if (parts.some((part) => part === '.' || part === '..'))
    throw badConfig('the prefix of a backup cannot contain . or ..');
  return { bucket, key: parts.join('/') };
}

/** Returns the path or URL of a place, as commands take it. */
export function formatPlace(to: BackupPlan['to']): string {
  return typeof to === 'string' ? to : `s3://${to.bucket}/${to.key}`;
}

/** The reverse of `formatPlace`. */
export function parsePlace(place: string): BackupPlan['to'] {
  return hasScheme(place) ? parseBucketAddress(place) : place;
}

/** Returns null without the option. Throws ERR_CONFIG. */
export function resolveBackup(
  { backup, ephemeral, initialCluster, join, role }: NodeOptions,
  dataDir: string,
): BackupPlan | false | null {
  if (backup === undefined || backup === false) return backup ?? null;
  // Programs in JavaScript can pass anything.
  const { to, every = DEFAULT_EVERY_MS, keep = DEFAULT_KEEP, resume = false, ...others } = { ...backup };
  if (typeof to !== 'string' || to.trim() === '') throw badConfig('backup.to must be a folder or s3://BUCKET/PREFIX');
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) throw badConfig(`backup.${unknown} is not an option`);
  if (role === 'agent') throw badConfig('an agent has no data to back up: give the option backup to the members');
  const everyMs = parseDuration(every) ?? 0;
  if (everyMs < BACKUP_EVERY_BOUNDS[0] || everyMs > BACKUP_EVERY_BOUNDS[1]) {
    throw badConfig(`backup.every must be a duration from 1s to 366d, such as '1h', not ${JSON.stringify(every)}`);
  }
  if (!Number.isInteger(keep) || keep < 1 || keep > MAX_KEPT_BACKUPS) {
    throw badConfig(`backup.keep must be a whole number from 1 to ${MAX_KEPT_BACKUPS}, not ${JSON.stringify(keep)}`);
  }
  if (typeof resume !== 'boolean')
    throw badConfig(`backup.resume must be true or false, not ${JSON.stringify(resume)}`);
  if (resume && (ephemeral !== true || join === undefined || initialCluster !== undefined))
    throw badConfig('backup.resume is for equal instances: it needs ephemeral and join, and excludes initialCluster');
  if (hasScheme(to)) return { to: parseBucketAddress(to), everyMs, keep, resume };
  const folder = path.resolve(to);
  if (path.join(folder, path.sep).startsWith(path.join(path.resolve(dataDir), path.sep))) {
    throw badConfig(`the folder for backups, ${folder}, is in the data directory, and would be lost with it`);
  }
  return { to: folder, everyMs, keep, resume };
}
