/** `kvorum kit settings | set` */
import type { CommandDeclaration } from '../command.ts';
import { EXIT, UsageError } from '../exit.ts';
import { KIT_OPTIONS, withKit } from '../kit/kit-client.ts';
import { option, type Options } from '../parsing/options.ts';
import { showSettings } from '../output/setting-output.ts';
import { printable, printAnswer } from '../output/output.ts';
import { filePath, flag } from '../parsing/parse.ts';
import { readValue } from './put.ts';

const SERVICE: readonly [string, string] = ['<SERVICE>', 'name of the service'];

export const settings: CommandDeclaration<typeof KIT_OPTIONS> = {
  name: 'settings',
  summary: 'show the settings of a service',
  description:
    'Show the settings of a service with their values and defaults, and the instances that use an outdated value.\n' +
    'With -o json, also their JSON Schemas.',
  args: [SERVICE],
  options: KIT_OPTIONS,
  examples: [['kvorum kit settings orders', '']],
  run: async ({ args: [service = ''], values, given }) => {
    const { listSettings } = await import('../../src/kit/tools.ts');
    return await withKit({ values, given }, { service }, async (cells) => {
      const found = await listSettings(await cells.home(service), service);
      await printAnswer(values, { settings: found }, showSettings(found));
      return EXIT.ok;
    });
  },
};

const SET_OPTIONS = {
  file: option({
    flags: '-f, --file <file>',
    description: 'take the value from a file',
    parse: filePath,
    fallback: undefined,
    callOnly: true,
  }),
  force: option({
    flags: '--force',
    description: 'store the value without checking its name and schema, for example before a deploy',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...KIT_OPTIONS,
} satisfies Options;

export const set: CommandDeclaration<typeof SET_OPTIONS> = {
  name: 'set',
  summary: 'check and store a value of a setting',
  description:
    'Store a value of a setting, if all running instances accept it. For a stopped service, its JSON Schema decides.\n' +
    'Exit code 2 if the value is refused, 3 if there is no such service or setting.',
  args: [SERVICE, ['<NAME>', 'name of the setting'], ['[JSON]', 'the value; without it, or with -, standard input']],
  options: SET_OPTIONS,
  examples: [
    [`kvorum kit set orders rules '{"vat":21}'`, ''],
    [`kvorum kit set orders breaker.payments '"open"'`, 'text needs its double quotes'],
    ['kvorum kit set orders rules --file rules.json', ''],
  ],
  notes:
    'Each running instance that reads the setting checks the value with its own schema, whatever its version ' +
    'or service.\n' +
    'For one that does not answer within 3 s, its stored JSON Schema decides, with a warning.\n' +
    'Services whose keys you may not read are not asked.\n' +
    'The value may have comments, and a file or standard input may be in UTF-16.',
  run: async ({ args: [service = '', name = '', json], values, given }) => {
    if (json !== undefined && values.file !== undefined) throw new UsageError('give JSON or --file, not both');
    const value = await parseValue(await readValue(json, values.file), json, values.file);
    const { changeSetting } = await import('../../src/kit/tools.ts');
    // A forced value may be for a service that has not started yet.
    return await withKit({ values, given }, { service, checksNames: values.force }, async (cells) => {
      const changed = await changeSetting(await cells.home(service), { service, name, value, isForced: values.force });
      const { acceptedBy, warnings } = changed;
      const instances = acceptedBy === 1 ? '1 instance has' : `${acceptedBy} instances have`;
      await printAnswer(values, changed, acceptedBy === 0 ? 'stored\n' : `stored: ${instances} accepted the value\n`);
      if (values.output === 'text') for (const each of warnings) console.error(`kvorum: warning: ${printable(each)}`);
      return EXIT.ok;
    });
  },
};

async function parseValue(bytes: Uint8Array, given: string | undefined, file: string | undefined): Promise<unknown> {
  const { parseJsonFile } = await import('../parsing/json-reader.ts');
  try {
    return parseJsonFile(bytes);
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    if (given === undefined || given === '-') throw new UsageError(`${file ?? 'standard input'}: ${error.message}`);
    const hint = given.includes('"') ? '' : `. If the shell has removed the quotes, write '"text"' or use --file`;
    throw new UsageError(error.message + hint);
  }
}
