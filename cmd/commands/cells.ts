/** `kvorum cells init | status | of | move | forget` */
import { KvorumError } from '../../src/errors.ts';
import { cellList, CELLS_OPTION, type CellList } from '../cells/cells-option.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS } from '../requests/connection.ts';
import { EXIT, UsageError } from '../exit.ts';
import { option, type Options } from '../parsing/options.ts';
import { filePath, flag, texts, wait } from '../parsing/parse.ts';

const { endpoints: _, ...CONNECTION_OPTIONS } = CLIENT_OPTIONS;

const OPTIONS = { ...CELLS_OPTION, ...CONNECTION_OPTIONS } satisfies Options;

const ENDPOINTS = ['[ENDPOINTS...]', 'endpoints of a cell, comma-separated; default: --cells'] as const;

/** Returns the cells of the arguments, or else those of the option. */
function cellsOf(args: readonly string[], { cells }: { readonly cells: CellList | undefined }): CellList {
  const text = args.join(';');
  if (text === '' && cells !== undefined) return cells;
  if (text === '') throw new UsageError('no cells were given: set KVORUM_CELLS, or pass --cells "ENDPOINTS;ENDPOINTS"');
  try {
    // In `a, b c, d` the shell has split at the spaces.
    return cellList(text.replaceAll(/,;|;,/gu, ','), { base: '.' });
  } catch (error) {
    throw new KvorumError('ERR_CONFIG', `${JSON.stringify(text)} ${(error as Error).message}`, { cause: error });
  }
}

const INIT_OPTIONS = {
  replaceLost: option({
    flags: '--replace-lost',
    description: 'let a cluster that is no cell take the place of a cell whose data and backups are lost',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...OPTIONS,
} satisfies Options;

const init: CommandDeclaration<typeof INIT_OPTIONS> = {
  name: 'init',
  summary: 'make running clusters the cells of a set',
  description:
    'Write into each cluster which cell it is. The first cluster becomes cell 0.\n' +
    'The command may be repeated: it completes an interrupted run, and changes no cell.',
  args: [ENDPOINTS],
  options: INIT_OPTIONS,
  examples: [
    ['kvorum cells init 10.0.0.1:7101,10.0.0.2:7101 10.0.0.1:7111,10.0.0.2:7111', ''],
    ['kvorum cells init', 'the clusters of KVORUM_CELLS'],
  ],
  endsAtOnce: true,
  run: async ({ args, values }) => {
    const list = cellsOf(args, values);
    // An unquoted ";" ends the command after the first cell.
    if (list.length === 1) {
      throw new UsageError('a set needs at least 2 cells: put a space between them, or quotes around a list with ";"');
    }
    await (await import('../cells/cells-changes.ts')).init(list, values, values.replaceLost);
    return EXIT.ok;
  },
};

const status: CommandDeclaration<typeof OPTIONS> = {
  name: 'status',
  summary: 'show all cells, the worst first',
  description:
    'Ask each endpoint of each cell, even while some are down.\n' +
    'Exit code 5 if a cell is down or has no leader, 2 if a cell is missing or refused, 0 otherwise.',
  args: [ENDPOINTS],
  options: OPTIONS,
  examples: [
    ['kvorum cells status', 'the cells of KVORUM_CELLS'],
    ['kvorum cells status -o json', 'for programs'],
  ],
  notes:
    'The health of a cell is one of these, and the first line decides the exit code:\n' +
    '  down       no endpoint of the cell answers\n' +
    '  no leader  no endpoint of the cell knows a leader\n' +
    '  refused    clients refuse these endpoints, or the cell refuses the token\n' +
    '  missing    the list lacks a cell of the set\n' +
    '  degraded   an endpoint does not answer, or a member is not alive\n' +
    '  ok         none of the above',
  endsAtOnce: true,
  run: async ({ args, values }) => {
    const list = cellsOf(args, values);
    return await (await import('../cells/cells-status.ts')).showCells(list, values);
  },
};

const of: CommandDeclaration<typeof OPTIONS> = {
  name: 'of',
  summary: 'show the endpoints of the cell that has a name',
  description: 'Print the endpoints of the cell that `cells.of(NAME)` chooses. With -o json, also its index.',
  args: [['<NAME>', 'name by which programs choose the cell']],
  options: OPTIONS,
  examples: [
    ['kvorum cells of customer-42 -o json', ''],
    ['kvorum get carts/42 --endpoints "$(kvorum cells of customer-42)"', ''],
  ],
  endsAtOnce: true,
  run: async ({ args: [name = ''], values }) => {
    const list = cellsOf([], values);
    const { withCells } = await import('../cells/cells-client.ts');
    const { printAnswer } = await import('../output/output.ts');
    await withCells(list, values, async (cells) => {
      const index = cells.indexOf(name);
      const endpoints = cells.endpointsOf(index);
      if (endpoints.length === 0) {
        throw new KvorumError(
          'ERR_UNAVAILABLE',
          `cell ${index} has this name, and is down: see \`kvorum cells status\``,
        );
      }
      await printAnswer(values, { name, index, endpoints }, `${endpoints.join(',')}\n`);
    });
    return EXIT.ok;
  },
};

const MOVE_OPTIONS = {
  from: option({
    flags: '--from <endpoints>',
    description: 'the old cluster, or all old cells with ";" between them',
    parse: cellList,
    fallback: undefined,
    callOnly: true,
  }),
  to: option({
    flags: '--to <endpoints>',
    description: 'the new cluster or cells, without any data',
    parse: cellList,
    fallback: undefined,
    callOnly: true,
  }),
  database: option({
    flags: '--database <service=url>',
    description: 'database of a service: a postgres:// URL, a SQLite file, or none; once for each service',
    parse: texts,
    fallback: [],
    callOnly: true,
  }),
  names: option({
    flags: '--names <file>',
    description: 'also move keys and counters of `cells.of`: module whose default export returns the name of a key',
    parse: filePath,
    fallback: undefined,
    callOnly: true,
  }),
  withoutTransact: option({
    flags: '--without-transact',
    description: 'confirm that the services no longer call `service.transact`, which fails on several cells',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  wait: option({
    flags: '--wait <duration>',
    description: 'after the first copy, wait so long until all instances have stopped, or "forever"',
    parse: wait,
    fallback: 0,
    callOnly: true,
  }),
  abort: option({
    flags: '--abort',
    description: 'give an interrupted move up: open the old set again, and empty the new set',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...CONNECTION_OPTIONS,
} satisfies Options;

const move: CommandDeclaration<typeof MOVE_OPTIONS> = {
  name: 'move',
  summary: 'move all services, with their open runs and events, into a new set',
  description:
    'Copy ahead while the services run. When their instances have stopped, close the old set, copy the changes, and ' +
    'give the databases to the new set. One cluster counts as a set.\n' +
    'The command may be repeated: it continues an interrupted move.',
  args: [],
  options: MOVE_OPTIONS,
  examples: [
    [
      'kvorum cells move --from 10.0.0.9:7101 --to "$KVORUM_CELLS" --database orders=orders.db --wait 10m',
      'from one cluster to cells',
    ],
    ['kvorum cells move --from 10.0.0.9:7101 --to "$KVORUM_CELLS" --abort', ''],
  ],
  endsAtOnce: true,
  run: async ({ values }) => {
    const { from, to } = values;
    if (from === undefined) throw new UsageError('name the old cluster or cells with --from');
    const command = await import('../cells/cells-move.ts');
    if (values.abort) await command.abort({ ...values, from });
    else if (to === undefined) throw new UsageError('name the new cluster or cells with --to');
    else await command.move({ ...values, from, to });
    return EXIT.ok;
  },
};

const FORGET_OPTIONS = {
  yes: option({ flags: '--yes', description: 'do not ask', parse: flag, fallback: false, callOnly: true }),
  ...CONNECTION_OPTIONS,
} satisfies Options;

const forget: CommandDeclaration<typeof FORGET_OPTIONS> = {
  name: 'forget',
  summary: 'undo `cells init`: make cells plain clusters again',
  description:
    'Remove the cell record from clusters. Their data stays, but clients of the set refuse them from then on.\n' +
    'A new set with another order or number of cells looks for each name in another place.',
  args: [['<ENDPOINTS...>', 'endpoints of a cell, comma-separated']],
  options: FORGET_OPTIONS,
  examples: [['kvorum cells forget 10.0.0.1:7101 10.0.0.1:7111', 'after an `init` with the wrong clusters']],
  endsAtOnce: true,
  run: async ({ args, values }) => {
    const list = cellsOf(args, { cells: undefined });
    if (!values.yes) {
      const { confirm } = await import('../parsing/question.ts');
      const named = list.map(([endpoint]) => endpoint).join(', ');
      await confirm(`Programs that use the cells at ${named} will fail. Type "forget" to go on: `, 'forget');
    }
    await (await import('../cells/cells-changes.ts')).forget(list, values);
    return EXIT.ok;
  },
};

export const cells: CommandGroup = {
  name: 'cells',
  summary: 'share the data among several clusters',
  description: 'A cell is a whole cluster. The cells of a set store more and write faster than one cluster.',
  commands: [init, status, of, move, forget],
};
