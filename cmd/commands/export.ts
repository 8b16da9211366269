/** `kvorum export [PREFIX]` */
import type { CommandDeclaration } from '../command.ts';
import { EXIT } from '../exit.ts';
import type { Options } from '../parsing/options.ts';
import { CLIENT_OPTIONS, connectionOf, KEY_ENCODING_OPTION } from '../requests/connection.ts';
import { READ_OPTIONS } from './get.ts';

const OPTIONS = { revision: READ_OPTIONS.revision, ...KEY_ENCODING_OPTION, ...CLIENT_OPTIONS } satisfies Options;

export const exportKeys: CommandDeclaration<typeof OPTIONS> = {
  name: 'export',
  summary: 'write keys and values as JSON',
  description:
    'Write the keys and values of one revision to standard output, as JSON with one key in each line.\n' +
    'Binary keys and values are in base64. Keys of leases, of the kit and of the cluster are skipped.\n' +
    'The counts and the revision go to standard error, so that equal keys give equal files.',
  args: [['[PREFIX]', 'only keys that begin with this']],
  options: OPTIONS,
  examples: [['kvorum export config/ > config.json', 'for git, or for `kvorum import`']],
  run: async ({ args: [prefix = ''], values }) => {
    const { encodePrefix } = await import('../parsing/keys.ts');
    const { runExport } = await import('../transfer/export-run.ts');
    const range = prefix === '' ? {} : encodePrefix(prefix, values.keyEncoding);
    const result = await runExport(connectionOf(values), range, values.revision);
    const skipped = result.skipped === 0 ? '' : `, skipped ${result.skipped} of leases, the kit or the cluster`;
    const text = `exported ${result.exported} at revision ${result.revision}${skipped}`;
    console.error(values.output === 'json' ? JSON.stringify(result) : text);
    return EXIT.ok;
  },
};
