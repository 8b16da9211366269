/** Options of `kvorum start` for scheduled backups. */
import type { NodeOptions } from '../../src/api/kvorum-node.ts';
import { cleanText } from '../../src/base/user-input.ts';
import { BACKUP_EVERY_BOUNDS, hasScheme, MAX_KEPT_BACKUPS } from '../../src/node/options/backup-options.ts';
import { UsageError } from '../exit.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { duration, filePath, flag, integer, type Parse, type ParseContext } from '../parsing/parse.ts';

const GROUP = 'Backups (the same on every node):';

/** The node checks an address with a scheme. An error here would show it, with any password. */
const repository: Parse<string | false> = Object.assign(
  (value: string, context: ParseContext) => {
    if (cleanText(value).text === 'off') return false;
    return hasScheme(value) ? value : filePath(value, context);
  },
  { files: true as const },
);

export const BACKUP_OPTIONS = {
  backupTo: option({
    flags: '--backup-to <place>',
    description: 'folder or s3://BUCKET/PREFIX for scheduled backups; off: this cluster needs none',
    parse: repository,
    fallback: undefined,
    shown: 'none',
    group: GROUP,
  }),
  backupEvery: option({
    flags: '--backup-every <duration>',
    description: 'interval of the backups',
    parse: duration(...BACKUP_EVERY_BOUNDS),
    fallback: undefined,
    shown: '1h',
    group: GROUP,
  }),
  backupKeep: option({
    flags: '--backup-keep <n>',
    description: 'number of scheduled backups that are kept',
    parse: integer(1, MAX_KEPT_BACKUPS),
    fallback: undefined,
    shown: '72',
    group: GROUP,
  }),
  backupResume: option({
    flags: '--backup-resume',
    description: 'with --ephemeral: after a scale to zero, continue from the final backup automatically',
    parse: flag,
    fallback: false,
    group: GROUP,
  }),
} satisfies Options;

export function backupOptions(values: Values<typeof BACKUP_OPTIONS>): Pick<NodeOptions, 'backup'> {
  const { backupTo: to, backupEvery: every, backupKeep: keep, backupResume: resume } = values;
  if (resume && typeof to !== 'string') throw new UsageError('--backup-resume needs a place in --backup-to');
  if (to !== undefined) return { backup: to === false ? false : { to, every, keep, ...(resume && { resume }) } };
  if (every === undefined && keep === undefined) return {};
  throw new UsageError('--backup-every and --backup-keep need --backup-to, which is missing');
}
