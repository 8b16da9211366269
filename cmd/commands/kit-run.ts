/** `kvorum kit run` */
import { KvorumError } from '../../src/errors.ts';
import type { CommandDeclaration } from '../command.ts';
import { EXIT } from '../exit.ts';
import { checkFlowName, KIT_OPTIONS, warnIfNoInstance, withKit } from '../kit/kit-client.ts';
import { printAnswer } from '../output/output.ts';

export const lookUpRun: CommandDeclaration<typeof KIT_OPTIONS> = {
  name: 'run',
  summary: 'show one run with its steps, open or finished',
  description:
    'Show the state, input, steps, result and error of a run.\n' +
    'The cluster knows a finished run for up to a day. A service with a database also has it in the table kit_runs.\n' +
    'Exit code 3 if the cluster has no such run.',
  args: [
    ['<SERVICE>', 'name of the service'],
    ['<FLOW>', 'name of the flow'],
    ['<ID>', 'id of the run'],
  ],
  options: KIT_OPTIONS,
  examples: [
    ['kvorum kit run orders checkout 42', ''],
    ['kvorum kit run orders checkout 42 -o json', ''],
  ],
  notes:
    'Of an error with long fields, the text shows only type, code, status, statusCode and outcome. -o json has all.',
  run: async ({ args: [service = '', flow = '', id = ''], values, given }) => {
    const { readQueuedRun, readRun } = await import('../../src/kit/tools.ts');
    const { showRun } = await import('../output/run-output.ts');
    return await withKit({ values, given }, { service }, async (cells) => {
      const client = await cells.of(service, id);
      const name = { service, flow, id };
      const run = (await readRun(client, name)) ?? (await readQueuedRun((key) => cells.of(service, key), name));
      if (run === null) {
        await checkFlowName(cells, service, flow);
        const message =
          `the cluster has no run ${JSON.stringify(id)} of the flow ${JSON.stringify(flow)}. It keeps finished runs ` +
          "for up to a day: look for older ones in the table kit_runs of the service's database";
        throw new KvorumError('ERR_NOT_FOUND', message);
      }
      if (run.endedAt === null) await warnIfNoInstance(client, service, 'the run waits');
      await printAnswer(values, run, showRun(run));
      return EXIT.ok;
    });
  },
};
