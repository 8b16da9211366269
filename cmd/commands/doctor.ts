/** `kvorum doctor`: looks for problems on all nodes, and says what to do. */
import { connectionFlags, withFlags } from '../output/advised-command.ts';
import { CELLS_OPTION, chosenCells } from '../cells/cells-option.ts';
import type { Connection } from '../requests/client.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import type { CellFinding } from '../doctor/cell-checks.ts';
import type { Finding, NodeReport } from '../doctor/checks.ts';
import { checkModes } from '../doctor/file-modes.ts';
import { EXIT, type ExitCode } from '../exit.ts';
import { option, type Options } from '../parsing/options.ts';
import { printable, printAnswer } from '../output/output.ts';
import { filePath, flag } from '../parsing/parse.ts';
import type { View } from '../output/cluster-view.ts';

const FILES = 'Files of the node on this machine, whose modes are checked:';

const OPTIONS = {
  deep: option({
    flags: '--deep',
    description: 'also read all files of each node, and verify the checksums; this can take long',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  dataDir: option({
    flags: '--data-dir <dir>',
    description: 'data directory, which no other user should be able to read',
    parse: filePath,
    fallback: undefined,
    group: FILES,
  }),
  secretFile: option({
    flags: '--secret-file <file>',
    description: 'file with the cluster secret, which no other user should be able to read',
    parse: filePath,
    fallback: undefined,
    group: FILES,
  }),
  tlsKey: option({
    flags: '--tls-key <file>',
    description: 'private key of the certificate, which no other user should be able to read',
    parse: filePath,
    fallback: undefined,
    group: FILES,
  }),
  ...CELLS_OPTION,
  ...CLIENT_OPTIONS,
} satisfies Options;

export const doctor: CommandDeclaration<typeof OPTIONS> = {
  name: 'doctor',
  summary: 'look for problems on all nodes',
  description:
    'Check all nodes of the cluster, and show what to do about each problem. It changes nothing and works without a leader.\n' +
    'Exit code 1 if a check has failed. A warning does not change the exit code.\n' +
    'With --deep, each node uses at most a tenth of its disk and processor for the check. Ctrl-C ends it.\n' +
    'A member that finds damage in its state then repairs itself.',
  args: [],
  options: OPTIONS,
  examples: [
    ['kvorum doctor', 'the local cluster'],
    ['kvorum doctor --endpoints http://10.0.0.1:7101', 'the other nodes are found by this one'],
    ['kvorum doctor --config /etc/kvorum.json', 'calls the node of this file, and checks the modes of its files'],
    [`kvorum doctor --cells 'http://10.0.0.1:7101;http://10.0.0.1:7111'`, 'all cells, the worst first'],
    ['kvorum doctor --deep', 'finds damage on the disks'],
    ['kvorum doctor -o json', 'for programs'],
  ],
  notes:
    'Some checks find more than their names suggest:\n' +
    '  http      tokens that cross the network in clear text\n' +
    '  voters    voters that are not linked to more than half of the others, as behind a NAT\n' +
    '  replicas  a damaged log; a member that awaits its repair, has no donor, or has repaired itself twice in a day\n' +
    '  hosts     a sick member\n' +
    '  shards    an instance of a shard space that cannot work, or is in the space of a service\n' +
    '  answers   the reason why a check was not made, such as a missing role monitor\n' +
    'If all endpoints are https://, the token goes to no member that advertises http://.\n' +
    '-o json prints the findings of GET /v1/findings; with --cells, each has the field cell.',
  run: async ({ values, given }) => {
    const { dataDir, secretFile, tlsKey, httpTokenFile, deep } = values;
    const secretFiles = [secretFile, tlsKey, httpTokenFile].filter((file) => file !== undefined);
    const list = chosenCells(values, given);
    if (list === null) {
      const found = await examineCluster(
        connectionOf(values),
        { deep, isAlone: true },
        checkModes(dataDir, secretFiles),
      );
      const findings = addressed(found, given);
      await printAnswer(values, { findings }, shown(findings));
      return exitCodeFor(findings);
    }
    const { examineCells } = await import('../doctor/cell-checks.ts');
    const cells = await examineCells(list, values, async (connection) => {
      const ofCell = new Map(given).set('endpoints', `--endpoints: "${connection.endpoints.join(',')}"`);
      return addressed(await examineCluster(connection, { deep, isAlone: false }, []), ofCell);
    });
    const modes = checkModes(dataDir, secretFiles);
    const findings = [...cells.summaries, ...cells.findings, ...modes];
    await printAnswer(values, { findings }, shownCells(cells.summaries, cells.findings, modes));
    return exitCodeFor(findings);
  },
};

/** Lets the advised commands call the cluster that was checked. */
function addressed(findings: readonly Finding[], given: ReadonlyMap<string, string>): Finding[] {
  const flags = connectionFlags(given);
  return findings.map((finding) => ({ ...finding, help: finding.help && withFlags(finding.help, flags) }));
}

function exitCodeFor(findings: readonly Finding[]): ExitCode {
  return findings.some(({ level }) => level === 'fail') ? EXIT.failure : EXIT.ok;
}

/** `isAlone`: no other cell is checked. `modes`: findings about the files of this machine. */
async function examineCluster(
  connection: Connection,
  { deep, isAlone }: { readonly deep: boolean; readonly isAlone: boolean },
  modes: readonly Finding[],
): Promise<Finding[]> {
  const { examine } = await import('../doctor/checks.ts');
  const { memberViews } = await import('../output/cluster-view.ts');
  const { views, ...gaps } = await memberViews(connection);
  const nodes = await Promise.all(views.map((view) => report(connection, view)));
  const others = isAlone ? await checkOtherCells(connection, nodes[0]!.endpoint) : [];
  const { checkClashes, checkShards } = await import('../doctor/shard-checks.ts');
  const shards = [...(await checkShards(connection, nodes)), ...(await checkClashes(connection, nodes))];
  const findings = [...examine(nodes, Date.now(), gaps), ...shards, ...others, ...modes];
  if (!deep) return findings;
  const { checkFiles } = await import('../doctor/deep-check.ts');
  const files = await checkFiles(connection, nodes, showProgress);
  showProgress(null);
  // A member whose files are intact has just removed its mark of damage.
  const isOutdated = findings.some(({ level }) => level === 'fail') && files.every(({ level }) => level === 'ok');
  return [...(isOutdated ? await examineCluster(connection, { deep: false, isAlone }, modes) : findings), ...files];
}

/** Shows the progress on one line of a terminal; null removes the line. */
function showProgress(parts: ReadonlyMap<string, number> | null): void {
  if (!process.stderr.isTTY) return;
  const shown = Array.from(parts ?? [], ([name, part]) => `${printable(name)} ${Math.floor(part * 100)} %`);
  process.stderr.write(`\r\u001B[K${shown.length === 0 ? '' : `reading the files: ${shown.join(', ')}`}`);
}

async function report(connection: Connection, { endpoint, cluster }: View): Promise<NodeReport> {
  const { attempt, jsonOf } = await import('../requests/client.ts');
  const { Metrics } = await import('../../src/node/health/metrics-text.ts');
  const get = (path: string, from: Connection) => attempt(from, endpoint, { method: 'GET', path }).catch(() => null);
  const anonymous = { ...connection, token: undefined };
  const access = async (): Promise<Pick<NodeReport, 'isOpen' | 'anonymousRights'>> => {
    const answer = await get('/v1/access/me', anonymous);
    // A node without access control does not know this path.
    if (answer?.status === 404) {
      return { isOpen: (await get('/v1/cluster', anonymous))?.status === 200, anonymousRights: null };
    }
    if (answer?.status !== 200) return { isOpen: false, anonymousRights: null };
    const caller = jsonOf(answer) as AccessCaller;
    const isOpen = isUnrestricted(caller);
    return { isOpen, anonymousRights: isOpen || caller.rules === null ? null : rightsOf(caller.rules) };
  };
  const sentMs = Date.now();
  const answer = await get('/metrics', connection);
  const nowSeconds = (sentMs + Date.now()) / 2000;
  const metrics = answer?.status === 200 ? new Metrics(answer.body.toString('utf8')) : null;
  const clock = metrics?.max('kvorum_clock_seconds') ?? null;
  return {
    endpoint,
    cluster,
    metrics,
    clockOffset: clock === null ? null : clock - nowSeconds,
    ...(await access()),
  };
}

/** Warns if the checked cluster is one of several cells. */
async function checkOtherCells(connection: Connection, endpoint: URL): Promise<Finding[]> {
  const { attempt, jsonOf } = await import('../requests/client.ts');
  const answer = await attempt(connection, endpoint, { method: 'GET', path: '/cellz' }).catch(() => null);
  if (answer?.status !== 200) return [];
  const { index, count } = jsonOf(answer) as { readonly index: number; readonly count: number };
  if (count === 1) return [];
  const message = `this is cell ${index} of ${count}, and the other cells are not checked`;
  return [{ check: 'cells', level: 'warn', message, help: 'give all cells with --cells or KVORUM_CELLS' }];
}

/** Answer of `GET /v1/access/me`. */
interface AccessCaller {
  readonly principal: string | null;
  readonly enforce: boolean;
  readonly rules: CallerRules | null;
}

interface CallerRules {
  readonly read?: readonly string[];
  readonly write?: readonly string[];
  readonly roles?: readonly string[];
  readonly keyRoles?: readonly string[];
}

function isUnrestricted({ principal, enforce, rules }: AccessCaller): boolean {
  if (principal === null || !enforce) return true;
  return rules?.write?.includes('') === true || rules?.roles?.includes('admin') === true;
}

/** Says what the rules allow, after "may". */
function rightsOf({ read = [], write = [], roles = [], keyRoles = [] }: CallerRules): string {
  const keys = (prefixes: readonly string[]): string => (prefixes.includes('') ? 'all keys' : prefixes.join(', '));
  const rights = [
    ...(write.length > 0 ? [`read and write ${keys(write)}`] : []),
    ...(read.length > 0 ? [`read ${keys(read)}`] : []),
    ...(roles.length > 0 ? [`use the role ${roles.join(', ')}`] : []),
    ...(keyRoles.length > 0 ? [`use the key role ${keyRoles.join(', ')}`] : []),
  ];
  return rights.length > 0 ? rights.join('; ') : 'see the members';
}

function shown(findings: readonly Finding[]): string {
  const width = Math.max(...findings.map(({ check }) => check.length));
  return findings
    .map(({ check, level, message, help }) => {
      const line = `${level.padEnd(4)}  ${check.padEnd(width)}  ${printable(message)}\n`;
      return help === null ? line : `${line}${' '.repeat(width + 8)}→ ${help}\n`;
    })
    .join('');
}

/** Shows a line for each cell, and then only the problems. */
function shownCells(
  summaries: readonly CellFinding[],
  findings: readonly CellFinding[],
  modes: readonly Finding[],
): string {
  const nameOf = ({ cell }: CellFinding): string => `cell ${cell ?? '?'}`;
  const problems = findings.filter(({ level }) => level !== 'ok');
  const details = [...problems.map((each) => ({ ...each, check: `${nameOf(each)}: ${each.check}` })), ...modes];
  const lines = shown(summaries.map((each) => ({ ...each, check: nameOf(each) })));
  return details.length === 0 ? lines : `${lines}\n${shown(details)}`;
}
