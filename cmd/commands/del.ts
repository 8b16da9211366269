/** `kvorum del KEY`, `kvorum del --prefix P` */
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf, KEY_ENCODING_OPTION, ONCE_OPTION } from '../requests/connection.ts';
import { EXIT, UsageError } from '../exit.ts';
import { option, type Options } from '../parsing/options.ts';
import type { JsonEntry } from '../output/output.ts';
import { flag, text } from '../parsing/parse.ts';
import { CONDITION_OPTIONS, conditionHeaders } from './put.ts';

const OPTIONS = {
  prefix: option({
    flags: '--prefix <prefix>',
    description: 'delete all keys with this prefix',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  all: option({
    flags: '--all',
    description: 'delete all keys, except for keys below _kvorum/, such as service registrations',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  prev: option({
    flags: '--prev',
    description: 'show the deleted value; only with KEY',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...ONCE_OPTION,
  ...KEY_ENCODING_OPTION,
  ...CONDITION_OPTIONS,
  ...CLIENT_OPTIONS,
} satisfies Options;

/**
 * Default time-out for a prefix. A million keys take several seconds, and only the answer has the
 * revision for an undo.
 */
const RANGE_TIMEOUT_MS = 30_000;

export const del: CommandDeclaration<typeof OPTIONS> = {
  name: 'del',
  summary: 'delete a key, or all keys with a prefix',
  description:
    'Delete a key, or all keys with a prefix at once.\n' +
    'Prints the number of deleted keys. It is not an error if the key does not exist.\n' +
    'The command that undoes the deletion goes to standard error.\n' +
    'With --prefix or --all, the default of --timeout is 30s.',
  args: [['[KEY]', 'the key']],
  options: OPTIONS,
  examples: [
    ['kvorum del hello', 'one key'],
    ['kvorum del --prefix session/', 'a whole prefix, atomically'],
    ['kvorum del hello --if-revision 7', 'only if it was not written since revision 7: exit code 4 otherwise'],
  ],
  run: async ({ args: [key], values, given }) => {
    const targets = [key !== undefined, values.prefix !== undefined, values.all].filter(Boolean).length;
    if (targets !== 1) throw new UsageError('give a KEY, --prefix or --all, and only one of them');
    const headers = conditionHeaders(values);
    if (key === undefined && (Object.keys(headers).length > 0 || values.prev)) {
      throw new UsageError('--if-revision, --if-exists and --prev need a KEY, not --prefix or --all');
    }
    const { encodeKey, encodePrefix } = await import('../parsing/keys.ts');
    const { call, jsonOf } = await import('../requests/client.ts');
    const target = key === undefined ? null : encodeKey(key, values.keyEncoding);
    const range =
      target === null ? encodePrefix(values.prefix ?? '', values.prefix ? values.keyEncoding : 'utf8') : null;
    const encoding = (target ?? range)?.keyEncoding;
    const timeout = key !== undefined || given.has('timeout') ? values.timeout : RANGE_TIMEOUT_MS;
    const answer = await call(connectionOf({ ...values, timeout }), {
      method: 'DELETE',
      path: target === null ? '/v1/kv' : `/v1/kv/${target.path}`,
      query: {
        keyEncoding: encoding === 'utf8' ? undefined : encoding,
        prefix: range?.prefix || undefined,
        all: values.all ? true : undefined,
        prev: values.prev ? true : undefined,
      },
      headers,
      once: values.once,
    });
    const { printableValue, write, writeJson } = await import('../output/output.ts');
    const result = jsonOf(answer) as { revision: number; deleted: number; prev?: JsonEntry | null };
    if (values.output === 'json') {
      await writeJson(result);
    } else {
      await write(`deleted ${result.deleted}\n`);
      if (result.prev) await write(`before (revision ${result.prev.modRevision}): ${printableValue(result.prev)}\n`);
      const { undoHint } = await import('../undo/undo-hint.ts');
      const hint = result.deleted === 0 ? null : undoHint({ ...values, key, revision: result.revision }, given);
      if (hint !== null) console.error(`to undo: ${hint}`);
    }
    return EXIT.ok;
  },
};
