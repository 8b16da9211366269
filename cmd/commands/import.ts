/** `kvorum import FILE` */
import { KvorumError } from '../../src/errors.ts';
import type { CommandDeclaration } from '../command.ts';
import { EXIT, UsageError } from '../exit.ts';
import { printAnswer } from '../output/output.ts';
import { option, type Options } from '../parsing/options.ts';
import { flag, text } from '../parsing/parse.ts';
import { CLIENT_OPTIONS, KEY_ENCODING_OPTION } from '../requests/connection.ts';

const OPTIONS = {
  prefix: option({
    flags: '--prefix <prefix>',
    description: 'only the keys of the file that begin with this',
    parse: text,
    fallback: '',
    callOnly: true,
  }),
  to: option({
    flags: '--to <prefix>',
    description: 'prefix in place of --prefix; without --prefix, it is put before each key',
    parse: (value: string) => value,
    fallback: undefined,
    callOnly: true,
  }),
  dryRun: option({
    flags: '--dry-run',
    description: 'list the keys that would change, and write nothing',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...KEY_ENCODING_OPTION,
  ...CLIENT_OPTIONS,
  // A long import should outlast a change of the leader.
  timeout: { ...CLIENT_OPTIONS.timeout, fallback: 30_000, shown: '30s' },
} satisfies Options;

export const importKeys: CommandDeclaration<typeof OPTIONS> = {
  name: 'import',
  summary: 'write the keys of a file',
  description:
    'Write the keys of a file from `kvorum export`, `consul kv export` or `etcdctl get --prefix -w json`.\n' +
    'The whole file is checked first. Equal values are not written, so the command can be repeated. No key is deleted.\n' +
    'Keys of leases, of the kit and of the cluster are skipped.\n' +
    'A key that another caller writes meanwhile is kept: exit code 4.',
  args: [['<FILE>', 'up to 256 MiB and a million keys; - for standard input']],
  options: OPTIONS,
  examples: [
    ['kvorum import config.json --dry-run', ''],
    ['kvorum export prod/ | kvorum import - --prefix prod/ --to test/', 'copy a prefix'],
    ['consul kv export app/ | kvorum import -', ''],
  ],
  run: async ({ args: [name = ''], values, given }) => {
    // An unset variable must not turn a copy into a replacement of the originals.
    if (values.to === '' && values.prefix === '')
      throw new UsageError('--to is empty, and there is no --prefix to remove');
    const { progressLines, showKey } = await import('../output/undo-output.ts');
    const { byteKeyOf } = await import('../parsing/stored-key.ts');
    const { withClient } = await import('../requests/cluster-client.ts');
    const { checkLargestValue, kindOf, planImport, readKeyFile, writePlan } = await import('../transfer/import-run.ts');
    const prefixOf = (written: string): string => (written === '' ? '' : byteKeyOf(written, values.keyEncoding));
    const prefixes = { prefix: prefixOf(values.prefix), to: prefixOf(values.to ?? values.prefix) };
    const progress = values.output === 'text' ? progressLines() : () => undefined;
    const file = await readKeyFile(name);
    if (file.flagged > 0) console.error(`kvorum: warning: ${file.flagged} keys of the file lose their flags of Consul`);
    return await withClient(values, async (client) => {
      // Wrong endpoints should fail as soon as with other commands.
      await client.cluster({ timeout: given.has('timeout') ? values.timeout : CLIENT_OPTIONS.timeout.fallback });
      const plan = await planImport(client, file, prefixes, progress);
      // The kit has its keys below the scope of its client. Others may use such names too.
      const ofKit = plan.changes.find(({ key }) => /\/kit\/[st]\//u.test(key));
      if (ofKit) {
        throw new UsageError(
          `${showKey(ofKit.key)} looks like a key of the kit, whose steps would run again: ` +
            'remove such keys from the file, or import the other keys with --prefix',
        );
      }
      await checkLargestValue(client, plan).catch((error: unknown) => {
        if (!values.dryRun || !KvorumError.is(error, 'ERR_FORBIDDEN')) throw error;
        console.error(`kvorum: warning: the sizes of the values are not checked: ${error.message}`);
      });
      if (values.dryRun) {
        const changes = plan.changes.map((change) => ({ change: kindOf(change), key: showKey(change.key) }));
        const lines = changes.map(({ change, key }) => `${change}\t${key}\n`).join('');
        await printAnswer(values, { ...plan.counts, changes }, `${lines}dry run: ${shown(plan.counts)}`);
        return EXIT.ok;
      }
      const counts = await writePlan(client, plan, progress);
      await printAnswer(values, counts, shown(counts));
      if (counts.kept === 0) return EXIT.ok;
      const message = `another caller has written ${counts.kept} keys meanwhile: repeat the command to replace them`;
      throw new KvorumError('ERR_CAS_FAILED', message);
    });
  },
};

function shown(counts: Readonly<Record<string, number>>): string {
  const some = Object.entries(counts).filter(([kind, count]) => count > 0 || kind === 'created');
  return `${some.map(([kind, count]) => `${kind} ${count}`).join(', ')}\n`;
}
