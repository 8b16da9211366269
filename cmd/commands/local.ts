/** `kvorum local`: a cluster of real processes on this machine. */
import { CONFIG_OPTION, type CommandDeclaration } from '../command.ts';
import { option, type Options } from '../parsing/options.ts';
import { filePath, integer, oneOf, port } from '../parsing/parse.ts';

export const DEFAULT_HTTP_PORT = 7101;
export const DEFAULT_PEER_PORT = 7201;

const OPTIONS = {
  nodes: option({
    flags: '--nodes <n>',
    description: 'number of nodes: an even number tolerates no more failures than the odd number below it',
    parse: integer(1, 9),
    fallback: 3,
    shown: '3, or what the data directory holds',
  }),
  cells: option({
    flags: '--cells <n>',
    description: 'run a set of this many cells, each with --nodes nodes: 1, 2, 4, 8 or 16',
    parse: oneOf('1', '2', '4', '8', '16'),
    fallback: undefined,
    shown: 'one cluster, or what the data directory holds',
    // KVORUM_CELLS has endpoints, not a number.
    callOnly: true,
  }),
  dataDir: option({
    flags: '--data-dir <dir>',
    description: 'where the nodes keep their data, their logs and the cluster secret',
    parse: filePath,
    fallback: undefined,
    shown: '.kvorum',
  }),
  httpPort: option({
    flags: '--http-port <port>',
    description: 'HTTP port of the first node; the others follow',
    parse: port,
    fallback: DEFAULT_HTTP_PORT,
    shown: '7101',
  }),
  peerPort: option({
    flags: '--peer-port <port>',
    description: 'peer port of the first node; the others follow',
    parse: port,
    fallback: DEFAULT_PEER_PORT,
    shown: '7201',
  }),
  logLevel: option({
    flags: '--log-level <level>',
    description: 'level of the log files: debug, info, warn, error or silent',
    parse: oneOf('debug', 'info', 'warn', 'error', 'silent'),
    fallback: 'info' as const,
    shown: 'info',
  }),
  output: option({
    flags: '-o, --output <format>',
    description: 'text, or json: one line when all nodes are ready',
    parse: oneOf('text', 'json'),
    fallback: 'text' as const,
    shown: 'text',
  }),
  ...CONFIG_OPTION,
} satisfies Options;

export const local: CommandDeclaration<typeof OPTIONS> = {
  name: 'local',
  summary: 'run a cluster of three on this machine',
  description:
    'Run a cluster on this machine: three nodes by default, each in its own process. It prints commands to try.\n' +
    'Ctrl-C stops all nodes. The next start finds their data.',
  args: [],
  isNode: true,
  options: OPTIONS,
  examples: [
    ['kvorum local', 'HTTP on 7101, 7102, 7103, data in .kvorum'],
    ['kvorum local --nodes 5 --data-dir /tmp/five --http-port 7301 --peer-port 7401', ''],
    ['kvorum local --cells 2 --data-dir /tmp/cells', 'six nodes; prints KVORUM_CELLS'],
  ],
  notes:
    'If a node exits, its last log lines are shown, and the other nodes go on. Kill one to try it.\n' +
    'DIR/local has a data directory and a log file (JSON lines) for each node, and the cluster secret.\n' +
    'The first start fixes the number of nodes and cells, and the peer ports. The nodes stop if this process ' +
    'is killed.\n' +
    'With -o json, one line has "event":"ready", dataDir, cells, and the name, url, address and pid of each node.',
  run: async ({ values, given }) => {
    const path = await import('node:path');
    const { runLocal } = await import('../local/supervisor.ts');
    return await runLocal({
      nodes: given.has('nodes') ? values.nodes : undefined,
      cells: values.cells === undefined ? undefined : Number(values.cells),
      httpPort: given.has('httpPort') ? values.httpPort : undefined,
      peerPort: given.has('peerPort') ? values.peerPort : undefined,
      dataDir: values.dataDir ?? path.resolve('.kvorum'),
      logLevel: values.logLevel,
      json: values.output === 'json',
    });
  },
};
