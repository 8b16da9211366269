/** `kvorum undo KEY`, `kvorum undo --prefix P` */
import { KvorumError } from '../../src/errors.ts';
import type { KeyRange } from '../../src/kv/types.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf, KEY_ENCODING_OPTION } from '../requests/connection.ts';
import { EXIT, UsageError, type ExitCode } from '../exit.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { flag, integer, text, timeOrAge } from '../parsing/parse.ts';
import { limitYoungGeneration } from '../v8/young-generation.ts';
import type { Past } from '../undo/undo-run.ts';

const OPTIONS = {
  prefix: option({
    flags: '--prefix <prefix>',
    description: 'all keys with this prefix',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  all: option({ flags: '--all', description: 'all keys', parse: flag, fallback: false, callOnly: true }),
  revision: option({
    flags: '--revision <n>',
    description: 'as they were at this revision, the last one before the mistake',
    parse: integer(1, Number.MAX_SAFE_INTEGER),
    fallback: undefined,
    callOnly: true,
  }),
  time: option({
    flags: '--time <time>',
    description: "as they were at this time of the cluster's clock, such as 2026-12-20T11:39:00Z; 10m: so long ago",
    parse: timeOrAge,
    fallback: undefined,
    callOnly: true,
  }),
  snapshot: option({
    flags: '--snapshot <file>',
    description:
      'as they are in this snapshot; a folder or s3://BUCKET/PREFIX: in its newest backup, or that of --time',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  overwrite: option({
    flags: '--overwrite',
    description: 'also undo later writes: replace changed values, and delete keys that did not exist then',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  yes: option({ flags: '--yes', description: 'do not ask', parse: flag, fallback: false, callOnly: true }),
  ...KEY_ENCODING_OPTION,
  ...CLIENT_OPTIONS,
  // A long undo should outlast a change of the leader.
  timeout: { ...CLIENT_OPTIONS.timeout, fallback: 30_000, shown: '30s' },
} satisfies Options;

export const undo: CommandDeclaration<typeof OPTIONS> = {
  name: 'undo',
  summary: 'put keys back as they were',
  description:
    'Put a key or a prefix back as it was at a revision, at a time, or in a snapshot. Shows the changes, and asks.\n' +
    'Missing keys come back. Keys that were written later stay, unless you give --overwrite.\n' +
    'Keys of leases, of the kit and of the cluster always stay. After an interruption, repeat the command.\n' +
    'Exit code 3 if there was no such key.',
  args: [['[KEY]', 'the key']],
  options: OPTIONS,
  examples: [
    ['kvorum undo --prefix config/ --revision 1200', 'bring back deleted keys'],
    ['kvorum undo config/db --time 10m --overwrite', 'undo the puts of the last ten minutes'],
    ['kvorum undo --all --snapshot backup.kvorum', 'if the history is gone'],
    ['kvorum undo --prefix config/ --snapshot s3://backups/kvorum --time 2d', 'from an earlier backup'],
  ],
  run: async ({ args: [key], values, given }) => {
    const range = await rangeOf(key, values);
    return await withPast(values, (past) => undoTo(past, range, values, given));
  },
};

async function undoTo(
  past: Past,
  range: KeyRange,
  values: Values<typeof OPTIONS>,
  given: ReadonlyMap<string, string>,
): Promise<ExitCode> {
  const folder = (await import('../undo/work-folder.ts')).workFolder();
  const { withClient } = await import('../requests/cluster-client.ts');
  const { printAnswer } = await import('../output/output.ts');
  const { progressLines, showCounts, showPlan } = await import('../output/undo-output.ts');
  const { confirm } = await import('../parsing/question.ts');
  const { changesIn } = await import('../undo/undo-plan.ts');
  const { runUndo } = await import('../undo/undo-run.ts');
  limitYoungGeneration();
  const isText = values.output === 'text';
  const counts = await withClient(values, async (client) => {
    // Wrong endpoints should fail as soon as with other commands.
    const timeout = given.has('timeout') ? values.timeout : CLIENT_OPTIONS.timeout.fallback;
    const { clusterId } = await client.cluster({ timeout });
    return await runUndo({
      client,
      clusterId,
      range,
      past,
      folder,
      overwrite: values.overwrite,
      progress: isText ? progressLines() : () => undefined,
      confirm: async (plan, origin) => {
        const changes = changesIn(plan.counts);
        if (plan.pastKeys === 0 && changes === 0) {
          throw new KvorumError('ERR_KEY_NOT_FOUND', `${origin} has no such key: go back to before the deletion`);
        }
        const asks = changes > 0 && !values.yes;
        if (isText || (asks && process.stdin.isTTY)) console.error(showPlan(plan, origin));
        if (asks) await confirm('Change these keys? Type yes: ', 'yes');
      },
    });
  });
  await printAnswer(values, counts, showCounts(counts));
  return EXIT.ok;
}

async function rangeOf(key: string | undefined, values: Values<typeof OPTIONS>): Promise<KeyRange> {
  const { prefix, all, keyEncoding } = values;
  if ([key !== undefined, prefix !== undefined, all].filter(Boolean).length !== 1) {
    throw new UsageError('give a KEY, --prefix or --all, and only one of them');
  }
  const { byteKeyOf } = await import('../parsing/stored-key.ts');
  const { prefixEnd } = await import('../../src/kv/keys.ts');
  const start = all ? '' : byteKeyOf(key ?? prefix!, keyEncoding);
  return { start, end: key === undefined ? prefixEnd(start) : `${start}\0` };
}

/** Calls `use` with the past that the options name. A downloaded snapshot lasts until it ends. */
async function withPast<T>(values: Values<typeof OPTIONS>, use: (past: Past) => Promise<T>): Promise<T> {
  const { revision, time, snapshot } = values;
  if ([revision, time ?? snapshot].filter((given) => given !== undefined).length !== 1) {
    throw new UsageError(
      'give --revision, --time or --snapshot, and only one of them, unless --time chooses the snapshot',
    );
  }
  if (revision !== undefined) return await use({ revision });
  if (time !== undefined && snapshot === undefined) {
    const { revisionAt, timeAgo } = await import('../undo/time-revision.ts');
    const connection = connectionOf(values);
    const timeMs = typeof time === 'number' ? time : await timeAgo(connection, time.agoMs);
    return await use({ timeMs, findRevision: () => revisionAt(connection, timeMs) });
  }
  const { findSnapshot, withLocalFile } = await import('../snapshot/snapshot-address.ts');
  const { refuseEtcdSnapshot } = await import('../snapshot/snapshot-input.ts');
  const input = await findSnapshot(snapshot!, values);
  return await withLocalFile(input, async (file) => {
    await refuseEtcdSnapshot(file);
    return await use({ snapshot: file, address: input.address });
  });
}
