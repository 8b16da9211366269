/** `kvorum kit cancel | retry | settle | undo | restart`, for one run or for several. */
import { hostname, userInfo } from 'node:os';

import type { Client } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import type { Repair, RepairResult, RunName, SelectedRun } from '../../src/kit/tools.ts';
import type { CommandDeclaration } from '../command.ts';
import { EXIT, exitCodeOf, UsageError, type ExitCode } from '../exit.ts';
import type { KitCells } from '../kit/kit-cells.ts';
import { checkFlowName, KIT_OPTIONS, nameOption, withKit } from '../kit/kit-client.ts';
import { callOption, filterOf, filterOptions, isNarrowed } from '../kit/run-filters.ts';
import type { Option, Options, Values } from '../parsing/options.ts';
import { printable, printAnswer, table } from '../output/output.ts';
import { confirm } from '../parsing/question.ts';
import { flag, json, oneOf, text, type Parse } from '../parsing/parse.ts';

const ARGS: readonly (readonly [string, string])[] = [
  ['<SERVICE>', 'name of the service'],
  ['[FLOW]', 'name of the flow'],
  ['[ID]', 'id of the run'],
];

const SEVERAL = 'Several runs, in place of FLOW and ID:';
const EXITS = 'Exit code 3 if there is no such run, 4 if its state does not allow this.';

function filterOption<T>(flags: string, description: string, parse: Parse<T>): Option<T | undefined> {
  return { ...callOption(flags, description, parse), group: SEVERAL };
}

const OPEN_OPTIONS = {
  ...filterOptions('started', SEVERAL),
  failed: filterOption('--failed', 'the runs with a step or undo that fails, and stuck runs', flag),
  state: filterOption(
    '--state <state>',
    'the runs in this state: running, waiting, held, stuck or undoing',
    oneOf('running', 'waiting', 'held', 'stuck', 'undoing'),
  ),
  yes: filterOption('--yes', 'do not ask after the list', flag),
  ...KIT_OPTIONS,
} satisfies Options;

const RESTART_OPTIONS = {
  input: callOption('--input <json>', 'input of the new run, in place of the stored one', json),
  repeat: nameOption('--repeat <step>', 'this step has taken effect, and may do so again; may be repeated'),
  ...OPEN_OPTIONS,
  failed: filterOption('--failed', 'the failed runs', flag),
  state: filterOption('--state <state>', 'the runs in this state: failed or cancelled', oneOf('failed', 'cancelled')),
  ...filterOptions('ended', SEVERAL),
} satisfies Options;

const RETRY_OPTIONS = {
  keyless: filterOption(
    '--keyless <step>',
    'the runs of --flow that are stuck because this step has used no idempotency key of Kvorum',
    text,
  ),
  ...OPEN_OPTIONS,
} satisfies Options;

type RepairValues = (Values<typeof OPEN_OPTIONS> | Values<typeof RESTART_OPTIONS>) &
  Partial<Pick<Values<typeof RETRY_OPTIONS>, 'keyless'>>;

const NOTES =
  'The command waits up to --timeout for the owner of the run. After that, the request stays stored, and the exit\n' +
  'code is 0; -o json then has "isApplied": false. In place of FLOW and ID, options select several runs: the command\n' +
  'lists them, and asks. If one of them refuses, the others go on, and the refusal decides the exit code.';

const CANCEL_OPTIONS = {
  reason: callOption('--reason <text>', 'why, for the record of the run', text),
  ...OPEN_OPTIONS,
} satisfies Options;

export const cancel: CommandDeclaration<typeof CANCEL_OPTIONS> = {
  name: 'cancel',
  summary: 'end a run, and undo its steps',
  description:
    'Cancel a run: no further step begins, and its steps are undone, also a step that is under way.\n' + EXITS,
  args: ARGS,
  options: CANCEL_OPTIONS,
  examples: [
    ["kvorum kit cancel orders checkout 42 --reason 'customer has called'", ''],
    ['kvorum kit cancel orders --flow checkout --state held', ''],
    ['kvorum kit cancel orders --tag customer=42', ''],
  ],
  notes: NOTES,
  run: ({ args, values, given }) => repair(args, values, given, { action: 'cancel', reason: values.reason }),
};

export const retry: CommandDeclaration<typeof RETRY_OPTIONS> = {
  name: 'retry',
  summary: 'try a failing step or undo again now',
  description:
    'End the pause of the failing steps or undos of a run, and replay a stuck run.\n' +
    'A step that waits for an operator gets one attempt, which may repeat its effect.\n' +
    'If an invalid message holds the run, drop that message. After an irreversible step, continue at the failed step.\n' +
    'With a topic and a key in place of FLOW and ID, try the parked event again, like `kvorum kit replay`.\n' +
    EXITS,
  args: ARGS,
  options: RETRY_OPTIONS,
  examples: [
    ['kvorum kit retry orders checkout 42', ''],
    ['kvorum kit retry orders --failed --yes', ''],
    ['kvorum kit retry orders --flow checkout --keyless charge', 'if charge has a key of its own'],
  ],
  notes: NOTES,
  run: async ({ args, values, given }) => {
    // In another flow, a step of the same name may have no key at all, and would pay twice.
    if (values.keyless !== undefined && values.flow === undefined) throw new UsageError('--keyless needs --flow');
    return await repair(args, values, given, { action: 'retry' });
  },
};

const SETTLE_OPTIONS = {
  step: callOption('--step <name>', 'name of the step, also for its undo; required', text),
  note: callOption('--note <text>', 'what you do in its place, for the record of the run; required', text),
  result: callOption('--result <json>', 'value that the flow, or the undo, gets from the step', json),
  withoutEffect: callOption('--without-effect', 'the step has had no effect, so it fails', flag),
  ...OPEN_OPTIONS,
} satisfies Options;

export const settle: CommandDeclaration<typeof SETTLE_OPTIONS> = {
  name: 'settle',
  summary: 'decide the outcome of a step or undo',
  description:
    'End the attempts of a step that cannot succeed, and let the run continue as if it had.\n' +
    'With --without-effect, the step fails instead, and the flow gets its last error.\n' +
    'If the run has failed, was cancelled or is held after an irreversible step, this concerns the undo of the step,\n' +
    'unless --result or --without-effect decides an unknown outcome.\n' +
    'Settle first, then do the work by hand. If an attempt in progress still succeeds, this command is refused.\n' +
    EXITS,
  args: ARGS,
  options: SETTLE_OPTIONS,
  examples: [
    ["kvorum kit settle orders checkout 42 --step charge --note 'refunded by phone'", ''],
    [`kvorum kit settle orders checkout 43 --step ship --result '{"parcel":"4711"}' --note 'by courier'`, ''],
    ["kvorum kit settle orders checkout 44 --step charge --without-effect --note 'the bank has no such charge'", ''],
  ],
  notes: `${NOTES}\nA selection that would settle steps as well as undos is refused.`,
  run: async ({ args, values, given }) => {
    const { step, note, result, withoutEffect } = values;
    if (step === undefined || note === undefined) throw new UsageError('give --step and --note: both are required');
    return await repair(args, values, given, { action: 'settle', step, note, result, withoutEffect });
  },
};

export const undo: CommandDeclaration<typeof OPEN_OPTIONS> = {
  name: 'undo',
  summary: 'release the undos after an irreversible step',
  description:
    'End a run that is held because it has thrown or was cancelled after an irreversible step, and execute its undos.\n' +
    'The irreversible step keeps its effect. Before this command, `kvorum kit settle` can waive any undo.\n' +
    EXITS,
  args: ARGS,
  options: OPEN_OPTIONS,
  examples: [['kvorum kit undo orders checkout 42', 'the parcel has come back, so refund the order']],
  notes: NOTES,
  run: ({ args, values, given }) => repair(args, values, given, { action: 'undo' }),
};

export const restart: CommandDeclaration<typeof RESTART_OPTIONS> = {
  name: 'restart',
  summary: 'start a failed or cancelled run again',
  description:
    'Start a failed or cancelled run again from its first step, under new idempotency keys.\n' +
    'The restart is refused if it would repeat a transaction, a child, an irreversible step or a step with a key\n' +
    'that was not undone, unless --repeat names it. Other steps are simply executed again.\n' +
    EXITS,
  args: ARGS,
  options: RESTART_OPTIONS,
  examples: [
    ['kvorum kit restart orders checkout 42', ''],
    ['kvorum kit restart orders checkout 43 --repeat mail', 'send the mail again'],
    ['kvorum kit restart orders --flow checkout --failed --since 1h', ''],
  ],
  notes: NOTES,
  run: async ({ args, values, given }) => {
    const { input, repeat, failed, state } = values;
    if (args.length === 1 && input !== undefined) throw new UsageError('--input needs FLOW and ID');
    if (args.length === 1 && failed !== true && state === undefined) {
      throw new UsageError('give FLOW and ID, --failed, or --state cancelled');
    }
    return await repair(args, values, given, { action: 'restart', repeat, ...(input !== undefined && { input }) });
  },
};

/** Name of the person at the command line, as far as the system knows it. */
export function localUser(): string {
  try {
    return `${userInfo().username}@${hostname()}`;
  } catch {
    // A container may run under a number that has no name.
    return hostname();
  }
}

async function repair(
  args: readonly string[],
  values: RepairValues,
  given: ReadonlyMap<string, string>,
  what: Repair,
): Promise<ExitCode> {
  const [service = '', flow, id] = args;
  const hasFilter = isNarrowed(values) || (values.flow ?? values.failed) !== undefined;
  if (hasFilter ? flow !== undefined : id === undefined) {
    throw new UsageError('give either FLOW and ID, or select runs with --flow, --tag, --failed, --state or --since');
  }
  return await withKit({ values, given }, { service }, (cells) =>
    flow === undefined || id === undefined
      ? repairSeveral(cells, service, values, what)
      : repairOne(cells, { service, flow, id }, values, what),
  );
}

async function repairOne(
  cells: KitCells,
  run: RunName & { readonly service: string },
  values: RepairValues,
  what: Repair,
): Promise<ExitCode> {
  const { repairAcceptedRun, repairParked } = await import('../../src/kit/tools.ts');
  const client = await cells.of(run.service, run.id);
  const settings = { author: localUser(), waitMs: values.timeout };
  const clientOf = (id: string) => cells.of(run.service, id);
  const result = await repairAcceptedRun(clientOf, run, what, settings).catch(async (error: unknown) => {
    if (!KvorumError.is(error, 'ERR_NOT_FOUND')) throw error;
    const { listParked } = await import('../../src/kit/tools.ts');
    const parked = (await listParked(client, run.service)).find(
      ({ topic, key }) => topic === run.flow && key === run.id,
    );
    if (parked !== undefined && what.action === 'retry') {
      return await repairParked(client, { ...parked, service: run.service }, 'retry', settings);
    }
    await checkFlowName(cells, run.service, run.flow);
    throw error;
  });
  await printAnswer(values, result, `${outcomeText(what, result)}\n`);
  return EXIT.ok;
}

async function repairSeveral(cells: KitCells, service: string, values: RepairValues, what: Repair): Promise<ExitCode> {
  const { inParallel, repairRun } = await import('../../src/kit/tools.ts');
  const lists = await cells.read(async (client) => {
    return (await select(client, service, values, what)).map((run) => ({ ...run, client }));
  });
  const runs = lists.flat();
  if (runs.length === 0 && values.flow !== undefined) await checkFlowName(cells, service, values.flow);
  if (runs.length === 0) throw new KvorumError('ERR_NOT_FOUND', `${service} has no such run to ${what.action}`);
  if (what.action === 'settle' && new Set(runs.map(({ hasFailed }) => hasFailed)).size > 1) {
    throw new UsageError(
      `this would settle the step ${printable(what.step)} in some runs, and its undo in others: choose with --state`,
    );
  }
  if (values.yes !== true) {
    const isRestart = what.action === 'restart';
    const rows = runs.map(({ flow, id, state, reason, lastingSteps = [] }) =>
      [flow, id, state, ...(isRestart ? [lastingSteps.join(', ') || '-'] : []), reason ?? '-'].map((each) =>
        printable(each),
      ),
    );
    console.error(table(['FLOW', 'ID', 'STATE', ...(isRestart ? ['WOULD REPEAT'] : []), 'REASON'], rows).trimEnd());
    await confirm(`${what.action} ${runs.length === 1 ? 'this run' : `these ${runs.length} runs`}? [y/N] `, 'yes', 'y');
  }
  let waitMs = values.timeout;
  let code: ExitCode = EXIT.ok;
  const outcomes = await inParallel(runs, async ({ client, flow, id, hasFailed, startedAt }) => {
    try {
      // A run that has failed since the list must keep its undo.
      const listed = what.action === 'settle' ? { ...what, hasFailed } : what;
      // Since the list, the run may have become stuck at another step, which is not safe to repeat.
      const seen = { startedAt, keylessStep: values.keyless };
      const result = await repairRun(client, { service, flow, id }, listed, { author: localUser(), waitMs, ...seen });
      // Probably no instance runs, and each further request would wait as long.
      if (!result.isApplied) waitMs = 0;
      return { flow, id, ...result };
    } catch (error) {
      if (!KvorumError.is(error)) throw error;
      code = Math.max(code, exitCodeOf(error));
      return { flow, id, code: error.code, error: error.message };
    }
  });
  const rows = outcomes.map((each) =>
    [each.flow, each.id, 'error' in each ? each.error : outcomeText(what, each)].map((cell) => printable(cell)),
  );
  await printAnswer(values, { runs: outcomes }, table(['FLOW', 'ID', 'OUTCOME'], rows));
  return code;
}

/** Leaves out the runs whose state does not allow the repair, unless `--state` names it. */
async function select(
  client: Client,
  service: string,
  values: RepairValues,
  { action }: Repair,
): Promise<SelectedRun[]> {
  const { selectEndedRuns, selectOpenRuns } = await import('../../src/kit/tools.ts');
  const { state, failed: isFailed = false, keyless: keylessStep } = values;
  const filter = { ...(await filterOf(values)), isFailed, keylessStep };
  if (action === 'restart') return await selectEndedRuns(client, service, filter);
  const runs = await selectOpenRuns(client, service, filter);
  const isPointless = (run: SelectedRun): boolean =>
    action === 'undo'
      ? run.state !== 'held'
      : action === 'cancel'
        ? run.state === 'undoing'
        : run.state === 'held' || (run.state === 'waiting' && run.reason === null);
  return runs.filter((run) => state !== undefined || !isPointless(run));
}

function outcomeText(what: Repair, { isApplied, isUndo }: RepairResult): string {
  if (what.action === 'restart' && !isApplied) return 'restarted: the run begins as soon as an instance owns it';
  if (!isApplied) return 'requested, but not done yet: `kvorum kit run` shows whether an instance has done it';
  if (what.action === 'restart') return 'restarted';
  if (what.action === 'retry') return 'tried again';
  if (what.action === 'undo') return 'released: `kvorum kit run` shows whether its steps are undone';
  // A repeated cancel succeeds too, also after the end of the run.
  if (what.action === 'cancel') return 'cancelled: `kvorum kit run` shows whether its steps are undone';
  return `settled: the ${isUndo === true ? 'undo of' : 'step'} ${printable(what.step)} is not tried again`;
}
