/** `kvorum found [FILE]`: founds the cluster of instances that have the option `voters`. */
import type { CommandDeclaration } from '../command.ts';
import { EXIT, UsageError } from '../exit.ts';
import { printAnswer } from '../output/output.ts';
import { option, type Options } from '../parsing/options.ts';
import { addresses, duration, filePath, flag } from '../parsing/parse.ts';
import { BACKUP_TIME_OPTION, FILE, OUTPUT_OPTION, endedLeasesText, tokensText } from '../snapshot/snapshot-input.ts';
import { warnOfOtherSecret } from '../snapshot/secret-warning.ts';
import { readSecret } from './secret.ts';
import { NEW_CLUSTER_OPTIONS } from './snapshot-restore.ts';

const OPTIONS = {
  join: option({
    flags: '--join <host:port,...>',
    description: 'peer addresses of all instances, as in their own option; a DNS name stands for each of its addresses',
    parse: addresses,
    fallback: undefined,
  }),
  secretFile: option({
    flags: '--secret-file <file>',
    description: 'file with the secret of the instances; the secret may be in KVORUM_SECRET',
    parse: filePath,
    fallback: undefined,
  }),
  ifNeeded: option({
    flags: '--if-needed',
    description:
      'wait until the cluster of the instances serves; without one, resume from their newest backup if it is final; else refuse',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  timeout: option({
    flags: '--timeout <duration>',
    description: 'longest wait for enough instances, or for a cluster that serves; the copy of the data has no limit',
    parse: duration(1, 86_400_000),
    fallback: 60_000,
    shown: '1m',
    callOnly: true,
  }),
  ...BACKUP_TIME_OPTION,
  ...NEW_CLUSTER_OPTIONS,
  ...OUTPUT_OPTION,
} satisfies Options;

export const found: CommandDeclaration<typeof OPTIONS> = {
  name: 'found',
  summary: 'found the cluster of waiting instances',
  description:
    'Found a cluster for instances that wait with the option voters: empty, or from a snapshot.\n' +
    'A majority of the voters must answer, and no instance may have a cluster. If the instances have backups, FILE is required.\n' +
    'The command is the first member, and removes itself when the instances have the votes. It only dials, and needs no open port.\n' +
    'With --if-needed, one instance is enough. It reads the final backup itself, and keeps all leases.\n' +
    'With --above or --end-tokens, the command restores that backup instead, which ends all leases.\n' +
    'It then needs the credentials for the backups, and FILE may name their place.',
  args: [['[FILE]', FILE[1]]],
  options: OPTIONS,
  endsAtOnce: true,
  examples: [
    ['kvorum found --join orders.internal:7201', 'the first cluster of a service'],
    ['kvorum found s3://backups/orders --join orders.internal:7201', 'after the loss of all instances'],
    ['kvorum found --if-needed --join orders.internal:7201', 'in each deploy, and after a scale to zero'],
  ],
  run: async ({ args: [file], values }) => {
    const { join, ifNeeded, above = null, endTokens, timeout: timeoutMs } = values;
    const secret = readSecret(values.secretFile, process.env);
    if (join === undefined) throw new UsageError('--join is missing: give the peer addresses of the instances');
    if (secret === undefined) throw new UsageError('the secret is missing: give --secret-file FILE or KVORUM_SECRET');
    if (file === undefined && !ifNeeded && (values.time !== undefined || above !== null || endTokens))
      throw new UsageError('--time, --above and --end-tokens concern a snapshot, but FILE is missing');
    if (file?.trim() === '')
      throw new UsageError('FILE is empty: name a snapshot, or leave it out for an empty cluster');
    if (ifNeeded && values.time !== undefined)
      throw new UsageError('--if-needed takes only the newest backup: leave out --time');
    const { findSnapshot } = await import('../snapshot/snapshot-address.ts');
    const input = file === undefined || ifNeeded ? null : await findSnapshot(file, values);
    const { foundCluster, resumeCluster } = await import('../start/founder.ts');
    const options = { join, secret, timeoutMs, input, above, endTokens };
    const result = await (ifNeeded ? resumeCluster(options, file, values.config) : foundCluster(options));
    if (typeof result === 'string') {
      await printAnswer(
        values,
        { clusterId: result, founded: false },
        `nothing to found: the instances have cluster ${result}\n`,
      );
      return EXIT.ok;
    }
    const { clusterId, voters, restored } = result;
    const origin =
      restored === null
        ? ''
        : `restored revision ${restored.revision} of ${new Date(restored.time).toISOString()}; ` +
          `${endedLeasesText(restored.endedLeases)}\n${tokensText(restored.tokens)}`;
    const text = `${origin}founded cluster ${clusterId}; voters: ${voters.join(', ')}\n`;
    await printAnswer(values, { ...restored, file: result.file, clusterId, voters, founded: true }, text);
    if (restored !== null && !endTokens) await warnOfOtherSecret(restored, () => secret);
    return EXIT.ok;
  },
};
