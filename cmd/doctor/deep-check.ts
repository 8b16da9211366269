/** `kvorum doctor --deep`: lets each node read its files, and reports damage. */
import { KvorumError } from '../../src/errors.ts';
import type { DiskCheckReport } from '../../src/api/disk-check.ts';
import type { Connection } from '../client.ts';
import { download } from '../download.ts';
import { newestOf } from '../output/cluster-view.ts';
import { showMeasuredBytes } from '../parse.ts';
import type { Finding, NodeReport } from './checks.ts';

const CHECK = 'files';

/** Called with the read part of the files of each node, from 0 to 1. */
export type Progress = (parts: ReadonlyMap<string, number>) => void;

/** Checks the files of all members that answered, at the same time. */
export async function checkFiles(
  connection: Connection,
  nodes: readonly NodeReport[],
  progress: Progress,
): Promise<readonly Finding[]> {
  const { members } = newestOf(nodes.map(({ cluster }) => cluster))!;
  const roleOf = (name: string): string | undefined => members.find((member) => member.name === name)?.role;
  const withData = nodes.filter(({ cluster }) => roleOf(cluster.name) !== 'agent');
  const isAlone = members.filter(({ role }) => role === 'voter').length < 2;
  const parts = new Map(withData.map(({ cluster }) => [cluster.name, 0]));
  const results = await Promise.all(
    withData.map(async ({ cluster: { name }, endpoint }): Promise<Finding | DiskCheckReport> => {
      try {
        const report = await checkNode(connection, endpoint, ({ bytes, totalBytes }) => {
          parts.set(name, Math.min(1, bytes / Math.max(totalBytes, 1)));
          progress(parts);
        });
        return report.damage.length === 0 ? report : damaged(name, report.damage, isAlone);
      } catch (error) {
        return unchecked(name, error);
      }
    }),
  );
  const findings = results.filter((result) => 'check' in result);
  if (findings.length > 0) return findings;
  const sum = (of: (report: DiskCheckReport) => number): number =>
    results.reduce((total, result) => total + ('check' in result ? 0 : of(result)), 0);
  const read = `${sum(({ records }) => records)} records, ${showMeasuredBytes(sum(({ bytes }) => bytes))}`;
  return [{ check: CHECK, level: 'ok', message: `all are intact: ${read}`, help: null }];
}

async function checkNode(
  connection: Connection,
  endpoint: URL,
  reported: (report: DiskCheckReport) => void,
): Promise<DiskCheckReport> {
  let rest = '';
  let last: DiskCheckReport | null = null;
  const decoder = new TextDecoder();
  for await (const bytes of await download(connection, endpoint, '/v1/disk-check')) {
    const lines = (rest + decoder.decode(bytes, { stream: true })).split('\n');
    rest = lines.pop()!;
    for (const line of lines) {
      last = JSON.parse(line) as DiskCheckReport;
      reported(last);
    }
  }
  if (last?.done === true) return last;
  throw new KvorumError('ERR_UNAVAILABLE', 'the node ended the check early');
}

function damaged(name: string, damage: readonly string[], isAlone: boolean): Finding {
  const more = damage.length > 1 ? `; ${damage.length - 1} more` : '';
  const help = isAlone
    ? 'save what can be read: `kvorum snapshot save FILE`; then restore that, or the last backup: `kvorum snapshot restore`'
    : `move the content of its data directory aside, and replace the member: \`kvorum start --name ${name} --replace ${name} …\``;
  return { check: CHECK, level: 'fail', message: `${name}: ${damage[0]}${more}`, help };
}

function unchecked(name: string, error: unknown): Finding {
  const { message } = error as Error;
  const help = KvorumError.is(error, 'ERR_NOT_FOUND') ? 'upgrade the node' : 'repeat `kvorum doctor --deep`';
  return { check: CHECK, level: 'warn', message: `${name}: not checked: ${message}`, help };
}
