/** `kvorum kit runs | continue | export` */
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS } from '../connection.ts';
import { EXIT, UsageError } from '../exit.ts';
import { checkFlowName, withKit } from '../kit-client.ts';
import { option, type Option, type Options } from '../options.ts';
import { showRuns } from '../output/kit-output.ts';
import { printAnswer, write } from '../output/output.ts';
import { integer, text, texts } from '../parse.ts';
import { localUser } from './kit-repair.ts';

const SERVICE: readonly [string, string] = ['<SERVICE>', 'name of the service'];

const RUNS_OPTIONS = {
  flow: option({
    flags: '--flow <name>',
    description: 'show only the runs of this flow',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  limit: option({
    flags: '--limit <n>',
    description: 'maximum number of runs to show',
    parse: integer(1, 1000),
    fallback: 100,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

export const runs: CommandDeclaration<typeof RUNS_OPTIONS> = {
  name: 'runs',
  summary: 'show the unfinished runs of flows',
  description:
    'Show the unfinished runs of the flows of a service, the held and stuck ones first.\n' +
    'A held run does not fit the code: see `kvorum kit continue`.\n' +
    'A stuck run needs help: REASON says which. It continues when the cause is removed.\n' +
    'REASON also shows a step that has failed for more than 5 s. It is tried again.',
  args: [SERVICE],
  options: RUNS_OPTIONS,
  examples: [
    ['kvorum kit runs orders', ''],
    ['kvorum kit runs orders --flow checkout', ''],
  ],
  run: async ({ args: [service = ''], values }) => {
    const { listRuns } = await import('../../src/kit/flow/inspection.ts');
    return await withKit(values, { service }, async (client) => {
      const now = Date.now();
      const found = await listRuns(client, service, { flow: values.flow, limit: values.limit, now });
      if (found.runs.length === 0) await checkFlowName(client, service, values.flow);
      await printAnswer(values, found, showRuns(found.runs, now));
      if (found.hasMore && values.output === 'text') {
        console.error(`there are more than ${values.limit} runs: see --limit and --flow`);
      }
      return EXIT.ok;
    });
  },
};

function nameOption(flags: string, description: string): Option<readonly string[]> {
  return option({ flags, description, parse: texts, fallback: [], callOnly: true });
}

const CONTINUE_OPTIONS = {
  step: nameOption('--step <new=old>', 'the step NEW of the code is the step OLD of the run, and keeps its key'),
  run: nameOption('--run <step>', 'the step is new, and the run executes it now'),
  skip: nameOption('--skip <step>', 'the step is new, and the run leaves it out'),
  removed: nameOption('--removed <step>', 'the code no longer has this step of the run'),
  ...CLIENT_OPTIONS,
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
  run: async ({ args: [service = '', flow = '', id = ''], values }) => {
    const { step, run, skip, removed } = values;
    const steps = [
      ...step.map(renamed),
      ...run.map((name) => ({ name, added: 'run' }) as const),
      ...skip.map((name) => ({ name, added: 'skip' }) as const),
    ];
    if (steps.length === 0 && removed.length === 0) throw new UsageError('give --step, --run, --skip or --removed');
    const { continueRun } = await import('../../src/kit/flow/run/replay/decisions.ts');
    return await withKit(values, { service }, async (client) => {
      await continueRun(client, { service, flow, id }, { steps, removed }, localUser());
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

export const exportJournals: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'export',
  summary: 'print the journals of the unfinished runs',
  description:
    'Print the journals of all unfinished runs of a service as JSON, with their inputs and results.\n' +
    'checkReplay of kvorum/testing tells from them which runs a new version would hold.',
  args: [SERVICE],
  options: CLIENT_OPTIONS,
  examples: [['kvorum kit export orders > runs.json', '']],
  run: async ({ args: [service = ''], values }) => {
    const { exportRuns } = await import('../../src/kit/flow/inspection.ts');
    return await withKit(values, { service }, async (client) => {
      for await (const part of exportRuns(client, service)) await write(part);
      return EXIT.ok;
    });
  },
};
