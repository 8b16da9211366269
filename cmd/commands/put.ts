/** `kvorum put KEY [VALUE|-]` */
import { MAX_TTL_MS, MIN_TTL_MS } from '../../src/api/limits.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf, KEY_ENCODING_OPTION, ONCE_OPTION } from '../requests/connection.ts';
import { EXIT, UsageError } from '../exit.ts';
import { readStandardInput } from '../parsing/input.ts';
import { option, type Options } from '../parsing/options.ts';
import type { JsonEntry } from '../output/output.ts';
import { duration, filePath, flag, integer, leaseId, text } from '../parsing/parse.ts';

/** Limits the memory for a value from a pipe. Far above any sensible limit of the cluster. */
const MAX_INPUT_BYTES = 256 * 1024 * 1024;

export const CONDITION_OPTIONS = {
  ifRevision: option({
    flags: '--if-revision <n>',
    description: 'only if the key was last written at this revision',
    parse: integer(0, Number.MAX_SAFE_INTEGER),
    fallback: undefined,
    callOnly: true,
    group: 'Conditions:',
  }),
  ifExists: option({
    flags: '--if-exists',
    description: 'only if the key exists',
    parse: flag,
    fallback: false,
    callOnly: true,
    group: 'Conditions:',
  }),
} satisfies Options;

const OPTIONS = {
  file: option({
    flags: '-f, --file <file>',
    description: 'take the value from a file, byte for byte',
    parse: filePath,
    fallback: undefined,
    callOnly: true,
  }),
  contentType: option({
    flags: '--content-type <type>',
    description: 'media type that is stored with the value (default: application/octet-stream)',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  prev: option({
    flags: '--prev',
    description: 'show the previous value',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  lease: option({
    flags: '--lease <id>',
    description: 'delete the key when this lease ends (see `kvorum lease grant`)',
    parse: leaseId,
    fallback: undefined,
    callOnly: true,
  }),
  ttl: option({
    flags: '--ttl <duration>',
    description: 'delete the key after this time unless it is put again, 1s to 24h; a later put without --ttl keeps it',
    parse: duration(MIN_TTL_MS, MAX_TTL_MS),
    fallback: undefined,
    callOnly: true,
  }),
  ...ONCE_OPTION,
  ...KEY_ENCODING_OPTION,
  ifAbsent: option({
    flags: '--if-absent',
    description: 'only if the key does not exist',
    parse: flag,
    fallback: false,
    callOnly: true,
    group: 'Conditions:',
  }),
  ...CONDITION_OPTIONS,
  ...CLIENT_OPTIONS,
} satisfies Options;

export const put: CommandDeclaration<typeof OPTIONS> = {
  name: 'put',
  summary: 'write a key',
  description:
    'Write a key. It is acknowledged when a majority of the nodes has it on disk.\n' +
    'Without VALUE, or with -, the value is read from standard input, byte for byte.',
  args: [
    ['<KEY>', 'the key'],
    ['[VALUE]', 'the value, or - for standard input'],
  ],
  options: OPTIONS,
  examples: [
    ['kvorum put hello world', 'write the value "world"'],
    ['kvorum put config/app --file app.json --content-type application/json', ''],
    ['date | kvorum put now', 'from a pipe'],
    ['kvorum put hello again --if-revision 7', 'compare and set: exit code 4 if another write came first'],
    ['kvorum put job/1 mine --if-absent', 'only the first caller succeeds'],
    ['kvorum put orders/42 paid --once "$PAYMENT"', 'applied once, even if it is sent again'],
    ['kvorum put sessions/9 ada --ttl 30m', 'deleted after 30 minutes, unless it is put again'],
    ['kvorum put workers/7 up --lease 41', 'deleted when lease 41 ends'],
    ['kvorum put temperature -- -5', 'a value that begins with a dash'],
  ],
  notes:
    'If the outcome of a write is unknown, it is not retried: exit code 5. `kvorum get` shows the present value.\n' +
    'With --once it is retried until a node answers, and the same command line may be run again.',
  run: async ({ args, values }) => {
    const [key = '', value] = args;
    const headers = conditionHeaders(values);
    if (value !== undefined && values.file !== undefined) throw new UsageError('give VALUE or --file, not both');
    if (values.ttl !== undefined && values.lease !== undefined) throw new UsageError('give --ttl or --lease, not both');
    if (values.contentType !== undefined) headers['content-type'] = values.contentType;
    const { encodeKey } = await import('../parsing/keys.ts');
    const encoded = encodeKey(key, values.keyEncoding);
    const connection = connectionOf(values);
    const body = await readValue(value, values.file);
    const { call, jsonOf } = await import('../requests/client.ts');
    const answer = await call(connection, {
      method: 'PUT',
      path: `/v1/kv/${encoded.path}`,
      query: {
        keyEncoding: encoded.keyEncoding === 'utf8' ? undefined : encoded.keyEncoding,
        prev: values.prev ? true : undefined,
        lease: values.lease,
        ttl: values.ttl === undefined ? undefined : `${values.ttl}ms`,
      },
      headers,
      body,
      once: values.once,
    });
    const { printableValue, write, writeJson } = await import('../output/output.ts');
    const result = jsonOf(answer) as { revision: number; created: boolean; prev?: JsonEntry | null };
    if (values.output === 'json') {
      await writeJson(result);
    } else {
      await write(`revision ${result.revision}${result.created ? ' (created)' : ''}\n`);
      if (result.prev) await write(`before (revision ${result.prev.modRevision}): ${printableValue(result.prev)}\n`);
    }
    return EXIT.ok;
  },
};

/** Returns the headers of the condition. A request can carry only one. */
export function conditionHeaders(values: {
  readonly ifRevision: number | undefined;
  readonly ifExists: boolean;
  readonly ifAbsent?: boolean;
}): Record<string, string> {
  const headers: Record<string, string>[] = [];
  if (values.ifRevision !== undefined) headers.push({ 'if-match': `"${values.ifRevision}"` });
  if (values.ifExists) headers.push({ 'if-match': '*' });
  if (values.ifAbsent === true) headers.push({ 'if-none-match': '*' });
  if (headers.length > 1) throw new UsageError('give one of --if-revision, --if-exists, --if-absent');
  return headers[0] ?? {};
}

/** Reads the value from the command line, a file, or standard input. */
export async function readValue(value: string | undefined, file: string | undefined): Promise<Uint8Array> {
  if (value !== undefined && value !== '-') {
    if (value.includes('\uFFFD')) {
      throw new UsageError('the value is not UTF-8 (or holds U+FFFD); give it with --file or on standard input');
    }
    return Buffer.from(value, 'utf8');
  }
  if (file !== undefined) {
    const { readFile } = await import('node:fs/promises');
    try {
      return await readFile(file);
    } catch (error) {
      throw new UsageError(`--file: ${(error as Error).message}`);
    }
  }
  const input = await readStandardInput('the value', MAX_INPUT_BYTES);
  // In cron, `kvorum put KEY $UNSET` reads no bytes, and so does a pipe whose first command fails.
  if (input.length === 0)
    throw new UsageError('standard input is empty; to store an empty value, give "" as the value');
  return input;
}
