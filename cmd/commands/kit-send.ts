/** `kvorum kit start | send` */
import type { Client } from '../../src/client/index.ts';
import type { RequestContext } from '../../src/kit/tools.ts';
import type { CommandDeclaration } from '../command.ts';
import { EXIT } from '../exit.ts';
import { checkFlowName, KIT_OPTIONS, warnIfNoInstance, withKit, type KitInvocation } from '../kit/kit-client.ts';
import { option, type Options } from '../parsing/options.ts';
import { printAnswer } from '../output/output.ts';
import { json, text } from '../parsing/parse.ts';

const ARGS: readonly (readonly [string, string])[] = [
  ['<SERVICE>', 'name of the service'],
  ['<FLOW>', 'name of the flow'],
  ['<ID>', 'id of the run'],
];

const START_OPTIONS = {
  input: option({
    flags: '--input <json>',
    description: 'input of the run',
    parse: json,
    fallback: undefined,
    callOnly: true,
  }),
  ...KIT_OPTIONS,
} satisfies Options;

export const startFlow: CommandDeclaration<typeof START_OPTIONS> = {
  name: 'start',
  summary: 'start a run of a flow',
  description:
    'Start a run, unless a run with this id is open or has a stored result. Does not wait for its end.\n' +
    'Exit code 3 if the service has no such flow, and 2 if the run has another input.\n' +
    'With -o json, isNew tells whether this call has started the run. maxRuns does not limit it.',
  args: ARGS,
  options: START_OPTIONS,
  examples: [[`kvorum kit start orders checkout 42 --input '{"total":900}'`, '']],
  run: async ({ args, values, given }) => {
    const { startRun } = await import('../../src/kit/tools.ts');
    const { isNew, result } = await withRun(args, { values, given }, (context, run) =>
      startRun(context, { ...run, input: values.input }),
    );
    const outcome = isNew ? 'started' : `not started: the run ${result === null ? 'is open' : 'has ended'} already`;
    await printAnswer(values, { isNew }, `${outcome}\n`);
    return EXIT.ok;
  },
};

const SEND_OPTIONS = {
  data: option({
    flags: '--data <json>',
    description: 'data of the message',
    parse: json,
    fallback: undefined,
    callOnly: true,
  }),
  once: option({
    flags: '--once <key>',
    description: 'idempotency key: the run gets one message of this name for each key',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  ...KIT_OPTIONS,
} satisfies Options;

export const sendToRun: CommandDeclaration<typeof SEND_OPTIONS> = {
  name: 'send',
  summary: 'send a message to a run',
  description:
    'Send a message, which the run gets with run.waitFor. If the run has not started, it is kept for a day.\n' +
    'Exit code 3 if the service has no such flow, 4 if the run has ended.\n' +
    'With -o json, isEarly tells whether the run has not started.',
  args: [...ARGS, ['<MESSAGE>', 'name of the message']],
  options: SEND_OPTIONS,
  examples: [[`kvorum kit send orders checkout 42 packed --data '{"parcel":"4711"}' --once parcel-4711`, '']],
  run: async ({ args, values, given }) => {
    const { findRun, idOfMessage, sendMessage } = await import('../../src/kit/tools.ts');
    const [, , , message = ''] = args;
    const isEarly = await withRun(args, { values, given }, async (context, run) => {
      await sendMessage(context, { ...run, message, data: values.data }, idOfMessage(message, values.once));
      return (await findRun(context, run)) === null;
    });
    await printAnswer(
      values,
      { isEarly },
      isEarly ? 'sent: there is no such run yet, so it is kept for a day\n' : 'sent\n',
    );
    return EXIT.ok;
  },
};

/** Calls `use` with the cell of a run, after a check of the names. */
async function withRun<T>(
  [service = '', flow = '', id = '']: readonly string[],
  invocation: KitInvocation,
  use: (context: RequestContext, run: { readonly flow: string; readonly id: string }) => Promise<T>,
): Promise<T> {
  const { findRun } = await import('../../src/kit/tools.ts');
  return await withKit(invocation, { service }, async (cells) => {
    const context = await contextOf(await cells.of(service, id), service, cells.all.length > 1);
    if ((await findRun(context, { flow, id })) === null) await checkFlowName(cells, service, flow);
    await warnIfNoInstance(context.client, service, 'the run waits');
    return await use(context, { flow, id });
  });
}

async function contextOf(client: Client, service: string, isInCell: boolean): Promise<RequestContext> {
  const { REAL_ENVIRONMENT } = await import('../../src/base/environment.ts');
  const { ServiceKeys } = await import('../../src/kit/tools.ts');
  const environment = { ...REAL_ENVIRONMENT, wallNow: () => Date.now() };
  return { client, keys: new ServiceKeys(service, isInCell), environment, instance: null };
}
