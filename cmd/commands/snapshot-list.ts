/** `kvorum snapshot list PLACE`: lists the backups in a folder or bucket. */
import type { CommandDeclaration } from '../command.ts';
import { EXIT } from '../exit.ts';
import { printAnswer, table } from '../output/output.ts';
import { OUTPUT_OPTION } from '../snapshot/snapshot-input.ts';

export const list: CommandDeclaration<typeof OUTPUT_OPTION> = {
  name: 'list',
  summary: 'list the backups in a folder or bucket',
  description:
    'List the backups in a folder or bucket, the newest last. Exit code 3 if there is none.\n' +
    'KIND is manual, scheduled, or unverified: scheduled, but its writer has not read it back.',
  args: [['<PLACE>', 'a folder or s3://BUCKET/PREFIX']],
  options: OUTPUT_OPTION,
  examples: [['kvorum snapshot list s3://backups/kvorum', '']],
  notes: 'Commands that read a backup take its FILE, or the PLACE with --time.',
  run: async ({ args: [given = ''], values }) => {
    const found = await (await import('../snapshot/snapshot-address.ts')).findBackups(given, values);
    const backups = found.map(({ timeMs, isManual, isVerified, clusterId, address }) => ({
      time: new Date(timeMs).toISOString().replace('.000', ''),
      kind: isManual ? 'manual' : isVerified ? 'scheduled' : 'unverified',
      clusterId,
      file: address,
    }));
    const rows = backups.map(({ time, kind, file }) => [time, kind, file]);
    await printAnswer(values, { backups }, table(['TIME', 'KIND', 'FILE'], rows));
    return EXIT.ok;
  },
};
