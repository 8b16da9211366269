/** `kvorum kit runs | continue | export` */
import type { CommandDeclaration } from '../command.ts';
import { EXIT, UsageError } from '../exit.ts';
import { checkFlowName, KIT_OPTIONS, nameOption, printList, warnIfNoInstance, withKit } from '../kit/kit-client.ts';
import { callOption, filterOf, filterOptions, isNarrowed } from '../kit/run-filters.ts';
import { option, type Options } from '../parsing/options.ts';
import { showVersions } from '../output/kit-output.ts';
import { printAnswer, write } from '../output/output.ts';
import { flag, integer, oneOf, text } from '../parsing/parse.ts';
import { localUser } from './kit-repair.ts';

const SERVICE: readonly [string, string] = ['<SERVICE>', 'name of the service'];

const FILTERS = 'Filters:';

const RUNS_OPTIONS = {
  ...filterOptions('started', FILTERS),
  state: {
    ...callOption(
      '--state <state>',
      'the runs in this state: running, waiting, held, stuck, undoing; finished, failed, cancelled',
      oneOf('running', 'waiting', 'held', 'stuck', 'undoing', 'finished', 'failed', 'cancelled'),
    ),
    group: FILTERS,
  },
  all: callOption('--all', 'show open and ended runs, the newest start first, in pages; implied by --tag', flag),
  cursor: callOption('--cursor <cursor>', 'show the next page of --all', text),
  limit: option({
    flags: '--limit <n>',
    description: 'maximum number of runs to show, up to 1000 (default: 100)',
    parse: integer(1, 1000),
    fallback: 100,
    callOnly: true,
  }),
  versions: option({
    flags: '--versions',
    description: 'count all unfinished runs by the version of their flow',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...KIT_OPTIONS,
} satisfies Options;

export const runs: CommandDeclaration<typeof RUNS_OPTIONS> = {
  name: 'runs',
  summary: 'list the runs of flows, unfinished or ended',
  description:
    'Show the unfinished runs of the flows of a service, the held and stuck ones first.\n' +
    'For these, REASON gives the cause. Some continue when it is removed, and others need an operator.\n' +
    'If a held run does not fit the code, see `kvorum kit continue`.\n' +
    'REASON also shows a step that has failed for more than 5 s. It is tried again.\n' +
    'With --state finished, failed or cancelled: the runs that have ended within a day, the newest first.\n' +
    'With --tag or --all: open and ended runs together, as `service.runs` lists them without a database.',
  args: [SERVICE],
  options: RUNS_OPTIONS,
  examples: [
    ['kvorum kit runs orders', ''],
    ['kvorum kit runs orders --flow checkout', ''],
    ['kvorum kit runs orders --state failed', ''],
    ['kvorum kit runs orders --tag customer=42', ''],
    ['kvorum kit runs orders --versions', ''],
  ],
  notes:
    'FOR is the time since the last step has ended, or since the wait has begun. DUE is the end of the wait.\n' +
    'The cluster has about 100,000 ended runs at most. Older ones are in the table kit_runs.\n' +
    '--tag uses an index. With other filters, the command reads all unfinished or all ended runs.\n' +
    'With -o json, hasMore tells whether there are more runs than --limit. A page also has nextCursor.',
  run: async ({ args: [service = ''], values, given }) => {
    if (values.versions) {
      if (isNarrowed(values))
        throw new UsageError('--versions counts all unfinished runs: leave out --state and all filters except --flow');
      const { countVersions } = await import('../../src/kit/tools.ts');
      // Needs all cells: a missing count would let a function go that runs still need.
      return await withKit({ values, given }, { service }, async (cells) => {
        const versions = await countVersions(cells.all, service, values.flow);
        if (versions.length === 0) await checkFlowName(cells, service, values.flow);
        await printAnswer(values, { versions }, showVersions(versions));
        return EXIT.ok;
      });
    }
    const tools = await import('../../src/kit/tools.ts');
    const { isFinal, listRuns, mostUrgentFirst } = tools;
    const { showEndedRuns, showPage, showRuns } = await import('../output/run-list-output.ts');
    const filter = await filterOf(values);
    const after = tools.positionOfCursor(values.cursor);
    return await withKit({ values, given }, { service, isList: true }, async (cells) => {
      const now = Date.now();
      const { flow, state, limit } = values;
      if (values.all === true || (filter.tags ?? after) !== undefined) {
        const pages = await cells.list((client) => tools.findRuns([client], service, { ...filter, limit, after }));
        const all = tools.newestFirst(pages.flatMap((page) => page.runs));
        const page = { runs: all.slice(0, limit), hasMore: all.length > limit || pages.some((each) => each.hasMore) };
        const nextCursor = tools.cursorAfter(page);
        if (all.length === 0) await checkFlowName(cells, service, flow);
        const code = await printList({ values, given }, cells, { ...page, nextCursor }, showPage(page.runs));
        if (nextCursor !== null) console.error(`there are more runs: add --cursor ${nextCursor}`);
        return code;
      }
      // The clock of this machine may be wrong, and a filter must not miss a run because of it.
      const options = { ...filter, limit, now: isNarrowed(values) ? Infinity : now };
      const lists = await cells.list(async (client) => ({ client, ...(await listRuns(client, service, options)) }));
      const all = mostUrgentFirst(lists.flatMap((list) => list.runs));
      const found = { runs: all.slice(0, limit), hasMore: all.length > limit || lists.some((list) => list.hasMore) };
      if (found.runs.length === 0) await checkFlowName(cells, service, flow);
      const table = isFinal(state) ? showEndedRuns(found.runs) : showRuns(found.runs, now);
      const open = isFinal(state) ? undefined : lists.find((list) => list.runs.length > 0);
      if (open !== undefined) await warnIfNoInstance(open.client, service, 'its runs wait');
      const code = await printList({ values, given }, cells, found, table);
      if (found.hasMore) {
        console.error(`there are more than ${values.limit} runs: see --limit, --flow and --state`);
      }
      return code;
    });
  },
};

const CONTINUE_OPTIONS = {
  step: nameOption('--step <new=old>', 'the step NEW of the code is the step OLD of the run, and keeps its key'),
  run: nameOption('--run <step>', 'the step or wait is new, and the run executes it now'),
  skip: nameOption('--skip <step>', 'the step or wait is new, and the run leaves it out'),
  removed: nameOption('--removed <step>', 'the code no longer has this step or wait of the run'),
  ...KIT_OPTIONS,
} satisfies Options;

export const continueHeld: CommandDeclaration<typeof CONTINUE_OPTIONS> = {
  name: 'continue',
  summary: 'decide how a held run continues',
  description:
    'Decide for one held run how the code has changed. `kvorum kit runs` names the steps.\n' +
    'Each option may be repeated. The options was, added and removed in the code decide for all runs.\n' +
    'Exit code 3 if there is no such unfinished run, 4 if it is not held.',
  args: [SERVICE, ['<FLOW>', 'name of the flow'], ['<ID>', 'id of the run']],
  options: CONTINUE_OPTIONS,
  examples: [
    ['kvorum kit continue orders checkout 42 --step pay=charge', ''],
    ['kvorum kit continue orders checkout 42 --skip check --removed greet', ''],
  ],
  run: async ({ args: [service = '', flow = '', id = ''], values, given }) => {
    const { step, run, skip, removed } = values;
    const steps = [
      ...step.map(renamed),
      ...run.map((name) => ({ name, added: 'run' }) as const),
      ...skip.map((name) => ({ name, added: 'skip' }) as const),
    ];
    if (steps.length === 0 && removed.length === 0) throw new UsageError('give --step, --run, --skip or --removed');
    const { continueRun } = await import('../../src/kit/tools.ts');
    return await withKit({ values, given }, { service }, async (cells) => {
      await continueRun(await cells.of(service, id), { service, flow, id }, { steps, removed }, localUser());
      await printAnswer(values, { decided: true }, 'decided: the run is replayed as soon as an instance owns it\n');
      return EXIT.ok;
    });
  },
};

function renamed(pair: string): { readonly name: string; readonly was: string } {
  const [, name, was] = /^([^=]+)=(.+)$/su.exec(pair) ?? [];
  if (name === undefined || was === undefined) throw new UsageError('--step must be NEW=OLD, for example pay=charge');
  return { name, was };
}

export const exportJournals: CommandDeclaration<typeof KIT_OPTIONS> = {
  name: 'export',
  summary: 'print the journals of the unfinished runs',
  description:
    'Print the journals of all unfinished runs of a service as JSON, with their inputs and results.\n' +
    'checkReplay of kvorum/testing tells from them which runs a new version would hold.',
  args: [SERVICE],
  options: KIT_OPTIONS,
  examples: [['kvorum kit export orders > runs.json', '']],
  run: async ({ args: [service = ''], values, given }) => {
    const { exportRuns } = await import('../../src/kit/tools.ts');
    return await withKit({ values, given }, { service }, async (cells) => {
      for await (const part of exportRuns(cells.all, service)) await write(part);
      return EXIT.ok;
    });
  },
};
