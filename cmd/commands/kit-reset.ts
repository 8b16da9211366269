/** `kvorum kit reset` */
import type { CommandDeclaration } from '../command.ts';
import { EXIT } from '../exit.ts';
import { KIT_OPTIONS, withKit } from '../kit/kit-client.ts';
import { option, type Options } from '../parsing/options.ts';
import { printAnswer } from '../output/output.ts';
import { flag, oneOf } from '../parsing/parse.ts';
import { confirm } from '../parsing/question.ts';

const OPTIONS = {
  only: option({
    flags: '--only <kind>',
    description: 'if a service and a topic have the name: reset only the service, or only the topic',
    parse: oneOf('service', 'topic'),
    fallback: undefined,
    callOnly: true,
  }),
  yes: option({
    flags: '--yes',
    description: 'do not ask',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...KIT_OPTIONS,
} satisfies Options;

export const reset: CommandDeclaration<typeof OPTIONS> = {
  name: 'reset',
  summary: 'delete all data of a service or topic, for development',
  description:
    'Delete all that the kit has stored in the cluster for a service or a topic, after a question.\n' +
    'Open runs are not undone. The databases of the services stay as they are.\n' +
    'Exit code 3 if there is no such name, 4 while instances of the service, publisher or subscribers run.',
  args: [['<NAME>', 'name of the service or topic']],
  options: OPTIONS,
  examples: [
    ['kvorum kit reset orders', ''],
    ['kvorum kit reset orders --only topic --yes', ''],
  ],
  notes:
    'Of a service, it deletes the runs, results, settings, parked events, subscriptions and shard space, but ' +
    'not its topics.\n' +
    'Of a topic, it deletes the schemas, events, subscriptions and parked events.\n' +
    'It prints the SQL that deletes the rows of the kit. Unless you run that, a service sends its outbox again, and\n' +
    '`once` keys keep their results. Any other id that you use again is a new run with new idempotency keys.',
  run: async ({ args: [name = ''], values, given }) => {
    const { planCellReset } = await import('../kit/kit-reset-plan.ts');
    const { databaseStatements, showPlan, showRemains } = await import('../output/reset-output.ts');
    return await withKit({ values, given }, {}, async (cells) => {
      const { plan, perform } = await planCellReset(cells, name, values.only);
      const count = cells.all.length;
      if (!values.yes) {
        if (values.output === 'text' || process.stdin.isTTY) console.error(showPlan(plan, count));
        await confirm('Delete? Type yes: ', 'yes');
      }
      const deleted = await perform();
      const answer = { deleted, service: plan.service, topic: plan.topic, sql: databaseStatements(plan, count) };
      await printAnswer(values, answer, `deleted keys: ${deleted}\n${showRemains(plan, count)}`);
      return EXIT.ok;
    });
  },
};
