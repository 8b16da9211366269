/** `kvorum undo KEY`, `kvorum undo --prefix P` */
import os from 'node:os';
import path from 'node:path';

import { KvorumError } from '../../src/errors.ts';
import type { KeyRange } from '../../src/kv/types.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf, KEY_ENCODING_OPTION } from '../connection.ts';
import { EXIT, UsageError } from '../exit.ts';
import { option, type Options, type Values } from '../options.ts';
import { filePath, flag, integer, moment, text } from '../parse.ts';
import { limitYoungGeneration } from '../process/young-generation.ts';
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
    description: "as they were at this time of the cluster's clock, such as 2026-12-20T11:39:00Z",
    parse: moment,
    fallback: undefined,
    callOnly: true,
  }),
  snapshot: option({
    flags: '--snapshot <file>',
    description: 'as they are in this file of `kvorum snapshot save`',
    parse: filePath,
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
    ['kvorum undo config/db --time 2026-12-20T11:39Z --overwrite', 'undo a put'],
    ['kvorum undo --all --snapshot backup.kvorum', 'if the history is gone'],
  ],
  run: async ({ args: [key], values, given }) => {
    const range = await rangeOf(key, values);
    const past = await pastOf(values);
    const folder = await workFolder();
    const { withClient } = await import('../cluster-client.ts');
    const { printAnswer } = await import('../output/output.ts');
    const { progressLines, showCounts, showPlan } = await import('../output/undo-output.ts');
    const { ask } = await import('../question.ts');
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
          if (asks && (await ask('Change these keys? Type yes: ')).toLowerCase() !== 'yes') {
            throw new UsageError('the answer is not "yes": nothing was changed');
          }
        },
      });
    });
    await printAnswer(values, counts, showCounts(counts));
    return EXIT.ok;
  },
};

async function rangeOf(key: string | undefined, values: Values<typeof OPTIONS>): Promise<KeyRange> {
  const { prefix, all, keyEncoding } = values;
  if ([key !== undefined, prefix !== undefined, all].filter(Boolean).length !== 1) {
    throw new UsageError('give a KEY, --prefix or --all, and only one of them');
  }
  const { byteKeyOf } = await import('../stored-key.ts');
  const { prefixEnd } = await import('../../src/kv/keys.ts');
  const start = all ? '' : byteKeyOf(key ?? prefix!, keyEncoding);
  return { start, end: key === undefined ? prefixEnd(start) : `${start}\0` };
}

async function pastOf(values: Values<typeof OPTIONS>): Promise<Past> {
  const { revision, time, snapshot } = values;
  if ([revision, time, snapshot].filter((given) => given !== undefined).length !== 1) {
    throw new UsageError('give --revision, --time or --snapshot, and only one of them');
  }
  if (revision !== undefined) return { revision };
  if (time !== undefined) {
    const { revisionAt } = await import('../undo/time-revision.ts');
    const connection = connectionOf(values);
    return { timeMs: time, findRevision: () => revisionAt(connection, time) };
  }
  const { refuseEtcdSnapshot } = await import('../snapshot-input.ts');
  await refuseEtcdSnapshot(snapshot!);
  return { snapshot: snapshot! };
}

/** Prefers the user's cache, since the temporary directory may be in memory. */
async function workFolder(): Promise<string> {
  const { firstWritable, inUserCache } = await import('../compile-cache.ts');
  const parents = [inUserCache(process.env), path.join(os.tmpdir(), `kvorum-${process.getuid?.() ?? 'user'}`)];
  const folder = firstWritable(parents.map((parent) => parent && path.join(parent, 'undo')));
  if (folder !== null) return folder;
  throw new KvorumError('ERR_CONFIG', 'an undo copies the keys to disk: name a writable directory in XDG_CACHE_HOME');
}
