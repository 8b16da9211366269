/** `kvorum doctor --deep`: lets each node read its files, and reports damage. */
import { KvorumError } from '../../src/errors.ts';
import type { DiskCheckReport } from '../../src/api/disk-check.ts';
import { adviceToReplace, isOnlyVoter } from '../../src/node/health/member-checks.ts';
import { Metrics } from '../../src/node/health/metrics-text.ts';
import { judgementsOf, limitedTo, type ClusterView } from '../../src/node/health/problems.ts';
import { attempt, type Connection } from '../requests/client.ts';
import { download } from '../requests/download.ts';
import { showMeasuredBytes } from '../parsing/parse.ts';
import { isRefusal } from '../requests/unreachable.ts';
import { newestView, type Finding, type NodeReport } from './checks.ts';
import { manual } from './manual.ts';

const CHECK = 'files';
const DAMAGED = manual('A corrupt data directory', 'operate/damaged-members.md');

/** Called with the read part of the files of each node, from 0 to 1. */
export type Progress = (parts: ReadonlyMap<string, number>) => void;

/** Checks the files of all members that answered, at the same time. */
export async function checkFiles(
  connection: Connection,
  nodes: readonly NodeReport[],
  progress: Progress,
): Promise<readonly Finding[]> {
  const { members } = newestView(nodes);
  const roleOf = (name: string): string | undefined => members.find((member) => member.name === name)?.role;
  const withData = nodes.filter(({ cluster }) => roleOf(cluster.name) !== 'agent');
  const parts = new Map(withData.map(({ cluster }) => [cluster.name, 0]));
  const results = await Promise.all(
    withData.map(async (node): Promise<Finding | DiskCheckReport> => {
      const { name } = node.cluster;
      try {
        const report = await checkNode(connection, node.endpoint, ({ bytes, totalBytes }) => {
          parts.set(name, Math.min(1, bytes / Math.max(totalBytes, 1)));
          progress(parts);
        });
        const { damage } = report;
        if (damage.length === 0) return report;
        const message = `${name}: ${damage[0]}${damage.length > 1 ? `; ${damage.length - 1} more` : ''}`;
        return { check: CHECK, level: 'fail', message, help: await adviceFor(connection, node, newestView(nodes)) };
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
  const checked = withData.map(({ cluster }) => cluster);
  return judgementsOf(CHECK, limitedTo(checked, newestView(nodes), `all are intact: ${read}`));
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

/** The metrics of the node say whether the damage is in its log, or in its state. */
async function adviceFor(
  connection: Connection,
  { cluster, endpoint }: NodeReport,
  view: ClusterView,
): Promise<string> {
  const answer = await attempt(connection, endpoint, { method: 'GET', path: '/metrics' }).catch(() => null);
  if (answer?.status !== 200) return DAMAGED;
  if (new Metrics(answer.body.toString('utf8')).max('kvorum_log_damaged') !== 0)
    return adviceToReplace(cluster.name, view, manual);
  if (isOnlyVoter(view)) return `without another member, it serves only the records that it can verify: ${DAMAGED}`;
  return 'the member repairs itself from another one: repeat `kvorum doctor`, and look for errors of its disk (`dmesg`)';
}

function unchecked(name: string, error: unknown): Finding {
  const { message } = error as Error;
  const help = isRefusal(error) ? 'use a token with the role that the refusal names' : 'repeat `kvorum doctor --deep`';
  return { check: CHECK, level: 'warn', message: `${name}: not checked: ${message}`, help };
}
