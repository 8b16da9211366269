/** `kvorum del KEY`, `kvorum del --prefix P` */
import { KvorumError } from '../../src/errors.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf, KEY_ENCODING_OPTION, ONCE_OPTION } from '../requests/connection.ts';
import { EXIT, exitCodeOf, reportError, UsageError, type ExitCode } from '../exit.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import type { JsonEntry } from '../output/output.ts';
import { flag, text } from '../parsing/parse.ts';
import type { Deletion } from '../undo/undo-hint.ts';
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
  inParts: option({
    flags: '--in-parts',
    description: 'delete about 1000 keys at a time, not atomically; keys that are written meanwhile may stay',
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
    ['kvorum del --prefix orders/2025/ --in-parts', 'millions of keys, also in a full cluster'],
    ['kvorum del hello --if-revision 7', 'only if it was not written since revision 7: exit code 4 otherwise'],
  ],
  run: async ({ args: [key], values, given }) => {
    const targets = [key !== undefined, values.prefix !== undefined, values.all].filter(Boolean).length;
    if (targets !== 1) throw new UsageError('give a KEY, --prefix or --all, and only one of them');
    const headers = conditionHeaders(values);
    if (key === undefined && (Object.keys(headers).length > 0 || values.prev)) {
      throw new UsageError('--if-revision, --if-exists and --prev need a KEY, not --prefix or --all');
    }
    const timeout = key !== undefined || given.has('timeout') ? values.timeout : RANGE_TIMEOUT_MS;
    if (values.inParts) {
      if (key !== undefined) throw new UsageError('--in-parts needs --prefix or --all, not a KEY');
      return await deleteInParts({ ...values, timeout }, given);
    }
    const { encodeKey, encodePrefix } = await import('../parsing/keys.ts');
    const { call, jsonOf } = await import('../requests/client.ts');
    const target = key === undefined ? null : encodeKey(key, values.keyEncoding);
    const range =
      target === null ? encodePrefix(values.prefix ?? '', values.prefix ? values.keyEncoding : 'utf8') : null;
    const encoding = (target ?? range)?.keyEncoding;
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
      if (result.deleted > 0) await printUndoHint({ ...values, key, revision: result.revision }, given);
    }
    return EXIT.ok;
  },
};

async function deleteInParts(values: Values<typeof OPTIONS>, given: ReadonlyMap<string, string>): Promise<ExitCode> {
  // A node makes this check for an atomic deletion, but the client takes '' for all keys.
  if (values.prefix === '') throw new UsageError('--prefix is empty; to delete all keys, use --all');
  const { keyOf } = await import('../parsing/keys.ts');
  const { withClient } = await import('../requests/cluster-client.ts');
  const { printAnswer } = await import('../output/output.ts');
  const { exitCodeOfSignal, Signals } = await import('../process/signals.ts');
  const prefix = values.prefix === undefined ? '' : keyOf(values.prefix, values.keyEncoding);
  const once = values.once === undefined ? undefined : { key: values.once };
  const json = values.output === 'json';
  const printHint = async (startRevision: unknown): Promise<void> => {
    if (json || typeof startRevision !== 'number') return;
    await printUndoHint({ ...values, key: undefined, revision: startRevision + 1 }, given);
  };
  return await withClient(values, async (client) => {
    // A user who interrupts a mistaken deletion needs the count and the hint most. Closing the
    // client fails the call with both, and `withClient` reports a failure of the closing itself.
    const signals = new Signals();
    signals.setHandler(() => void client.close().catch(() => undefined));
    try {
      const result = await client.deleteRange(values.all ? { all: true } : { prefix }, { inParts: true, once });
      await printAnswer(values, result, `deleted ${result.deleted}\n`);
      if (result.deleted > 0) await printHint(result.startRevision);
      return EXIT.ok;
    } catch (error) {
      if (!KvorumError.is(error) || error.outcome === 'none') throw error;
      reportError(error, { json });
      await printHint(error.details['startRevision']);
      return signals.endSignal === null ? exitCodeOf(error) : exitCodeOfSignal(signals.endSignal);
    } finally {
      signals.close();
    }
  });
}

async function printUndoHint(deletion: Deletion, given: ReadonlyMap<string, string>): Promise<void> {
  const { undoHint } = await import('../undo/undo-hint.ts');
  const hint = undoHint(deletion, given);
  if (hint !== null) console.error(`to undo: ${hint}`);
}
