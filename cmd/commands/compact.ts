/** `kvorum compact REVISION` */
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { EXIT, UsageError } from '../exit.ts';
import type { Options } from '../parsing/options.ts';
import { write, writeJson } from '../output/output.ts';
import { integer } from '../parsing/parse.ts';

const OPTIONS = { ...CLIENT_OPTIONS } satisfies Options;

export const compact: CommandDeclaration<typeof OPTIONS> = {
  name: 'compact',
  summary: 'delete old versions of keys',
  description:
    'Delete versions that were superseded before REVISION, which stays readable. Reads and watches of older revisions\n' +
    'fail with ERR_COMPACTED. The cluster also compacts automatically: see --keep-history of `kvorum start`.',
  args: [['<REVISION>', 'oldest revision that stays readable']],
  options: OPTIONS,
  examples: [['kvorum compact 1200', '']],
  run: async ({ args: [written = ''], values }) => {
    const revision = revisionOf(written);
    const { callJson } = await import('../requests/client.ts');
    const request = { method: 'POST', path: '/v1/compact', json: { revision } } as const;
    const result = (await callJson(connectionOf(values), request)) as { readonly compactedRevision: number };
    if (values.output === 'json') await writeJson(result);
    else await write(`compacted: the oldest readable revision is ${result.compactedRevision}\n`);
    return EXIT.ok;
  },
};

function revisionOf(written: string): number {
  try {
    return integer(1, Number.MAX_SAFE_INTEGER)(written, { base: '.' });
  } catch (error) {
    throw new UsageError(`REVISION: "${written}" ${(error as Error).message}`);
  }
}
