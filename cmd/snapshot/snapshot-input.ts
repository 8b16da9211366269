/** Common parts of the commands that read a snapshot file. */
import { KvorumError } from '../../src/errors.ts';
import { CONFIG_OPTION } from '../command.ts';
import { CLIENT_OPTIONS } from '../requests/connection.ts';
import { UsageError } from '../exit.ts';
import { option, type Options } from '../parsing/options.ts';
import { timeOrAge } from '../parsing/parse.ts';

export const FILE: readonly [string, string] = [
  '<FILE>',
  'the snapshot, also as s3://BUCKET/KEY or -; a folder or prefix: its newest backup',
];

/** Option of all commands that call `findSnapshot`. */
export const BACKUP_TIME_OPTION = {
  time: option({
    flags: '--time <time>',
    description:
      'of a folder or prefix, the last backup that began by this time, such as 2026-12-20T11:39:00Z; 3h: so long ago',
    parse: timeOrAge,
    fallback: undefined,
    shown: 'the newest',
    callOnly: true,
  }),
} satisfies Options;

/** Describes the leases that a new cluster has ended. */
export function endedLeasesText(count: number): string {
  return count === 1 ? '1 lease ended' : `${count} leases ended`;
}

/** Tells what has become of the access tokens of the old cluster. */
export function tokensText(tokens: 'kept' | 'ended' | null): string {
  if (tokens === null) return '';
  return tokens === 'kept'
    ? 'access tokens stay valid with the same secret. Later revocations and changes of the policy are lost: repeat them\n'
    : 'all access tokens have ended: make new ones with `kvorum access token NAME --secret-file FILE`\n';
}

export const OUTPUT_OPTION = { ...CONFIG_OPTION, output: CLIENT_OPTIONS.output } satisfies Options;

/** Runs `read`, and names the file in errors that concern its content. */
export async function fromFile<T>(path: string, read: () => Promise<T>, advice = ''): Promise<T> {
  try {
    return await read();
  } catch (error) {
    const { message } = error as Error;
    if (KvorumError.is(error)) {
      if (error.code !== 'ERR_CORRUPT' && error.code !== 'ERR_DATA_VERSION') throw error;
      throw new KvorumError(error.code, `${path}: ${message}${advice}`, { cause: error, details: error.details });
    }
    throw new KvorumError('ERR_CONFIG', `cannot read ${path}: ${message}`, { cause: error });
  }
}

/** Throws a UsageError for a snapshot of etcd, whose keys only a restore can read. */
export async function refuseEtcdSnapshot(path: string): Promise<void> {
  const { isEtcdSnapshot } = await import('./etcd-snapshot.ts');
  if (!(await fromFile(path, () => isEtcdSnapshot(path)))) return;
  throw new UsageError(`${path} is a snapshot of etcd: to read its keys, restore it with \`kvorum snapshot restore\``);
}
