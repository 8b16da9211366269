/** `kvorum ls [PREFIX]` */
import { MAX_PAGE } from '../../src/api/limits.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf, KEY_ENCODING_OPTION } from '../requests/connection.ts';
import { EXIT, UsageError } from '../exit.ts';
import { READ_OPTIONS } from './get.ts';
import { option, type Options } from '../parsing/options.ts';
import type { JsonEntry } from '../output/output.ts';
import { flag, integer, text } from '../parsing/parse.ts';

const OPTIONS = {
  all: option({
    flags: '--all',
    description: 'show all keys, all as of one revision',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  limit: option({
    flags: '--limit <n>',
    description: 'maximum number of keys to show; with --all: per request',
    parse: integer(1, MAX_PAGE),
    fallback: undefined,
    shown: '100',
    callOnly: true,
  }),
  keysOnly: option({
    flags: '--keys-only',
    description: 'show keys without values',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  cursor: option({
    flags: '--cursor <cursor>',
    description: 'continue after a previous list (nextCursor of -o json)',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  ...READ_OPTIONS,
  ...KEY_ENCODING_OPTION,
  ...CLIENT_OPTIONS,
} satisfies Options;

interface Page {
  readonly revision: number;
  readonly entries: readonly JsonEntry[];
  readonly count: number;
  readonly nextCursor: string | null;
}

export const ls: CommandDeclaration<typeof OPTIONS> = {
  name: 'ls',
  summary: 'list keys',
  description:
    "List keys and values in the order of the keys' bytes: one line per key, with a tab between key and value.",
  args: [['[PREFIX]', 'only keys that begin with this']],
  options: OPTIONS,
  examples: [
    ['kvorum ls', 'the first 100 keys'],
    ['kvorum ls config/ --keys-only', 'keys with a prefix'],
    ['kvorum ls --all -o json', 'everything, as one JSON document'],
  ],
  notes:
    'Control characters are escaped, and binary values are shown as their size. Programs should use -o json.\n' +
    'A key that is not text is shown as base64url:…, and read with --key-encoding base64url.',
  run: async ({ args: [prefix = ''], values }) => {
    if (values.all && values.cursor !== undefined) throw new UsageError('give --all or --cursor, not both');
    if (values.revision !== undefined && values.cursor !== undefined) {
      throw new UsageError('give --revision or --cursor, not both: a cursor has the revision of its first page');
    }
    const { encodePrefix } = await import('../parsing/keys.ts');
    const { call, jsonOf } = await import('../requests/client.ts');
    const { printableKey, printableValue, write, writeJson } = await import('../output/output.ts');
    const connection = connectionOf(values);
    const range = prefix === '' ? null : encodePrefix(prefix, values.keyEncoding);
    const json = values.output === 'json';
    const page = async (cursor: string | undefined): Promise<Page> =>
      jsonOf(
        await call(connection, {
          method: 'GET',
          path: '/v1/kv',
          query: {
            prefix: range?.prefix,
            keyEncoding: range === null || range.keyEncoding === 'utf8' ? undefined : range.keyEncoding,
            limit: values.limit,
            keysOnly: values.keysOnly ? true : undefined,
            // A cursor has the revision of its first page.
            revision: cursor === undefined ? values.revision : undefined,
            consistency: values.consistency === 'stale' ? 'stale' : undefined,
            cursor,
          },
        }),
      ) as Page;
    const lines = (entries: readonly JsonEntry[]): string =>
      entries.map((entry) => printableKey(entry) + (values.keysOnly ? '\n' : `\t${printableValue(entry)}\n`)).join('');

    let current = await page(values.cursor);
    if (!values.all) {
      await (json ? writeJson(current) : write(lines(current.entries)));
      if (current.nextCursor !== null) {
        console.error(`${current.entries.length} of ${current.count} keys; --all shows all of them`);
      }
      return EXIT.ok;
    }
    // Pages are written one by one to save memory. With json they still form one document.
    if (json) await write(`{"revision":${current.revision},"count":${current.count},"entries":[`);
    for (let first = true; ; first = false) {
      if (json) {
        const joined = current.entries.map((entry) => JSON.stringify(entry)).join(',');
        await write(first || joined === '' ? joined : `,${joined}`);
      } else {
        await write(lines(current.entries));
      }
      if (current.nextCursor === null) break;
      current = await page(current.nextCursor);
    }
    if (json) await write('],"nextCursor":null}\n');
    return EXIT.ok;
  },
};
