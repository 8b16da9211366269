/** `kvorum barrier NAME --parties N` */
import { MAX_PARTIES } from '../../src/api/limits.ts';
import { withClient } from '../requests/cluster-client.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { EXIT, UsageError } from '../exit.ts';
import { HOLDING_OPTIONS } from '../hold/hold-while.ts';
import { option, type Options } from '../parsing/options.ts';
import { write, writeJson } from '../output/output.ts';
import { flag, integer, wait } from '../parsing/parse.ts';
import { exitCodeOfSignal, Signals } from '../process/signals.ts';

const OPTIONS = {
  parties: option({
    flags: '--parties <n>',
    description: 'number of processes that must arrive; the same for all of them',
    parse: integer(1, MAX_PARTIES),
    fallback: undefined,
    callOnly: true,
  }),
  wait: option({
    flags: '--wait <duration>',
    description: 'how long to wait for the other processes, or forever (default: forever)',
    parse: wait,
    fallback: Infinity,
    callOnly: true,
  }),
  inspect: option({
    flags: '--inspect',
    description: 'show how many processes have arrived, without entering',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...HOLDING_OPTIONS,
  ...CLIENT_OPTIONS,
} satisfies Options;

export const barrier: CommandDeclaration<typeof OPTIONS> = {
  name: 'barrier',
  summary: 'wait until a number of processes have arrived',
  description:
    'Wait until the given number of processes has entered the barrier. Then all of them continue, and it closes again. A process that gives up no longer counts.\n' +
    'Exit code 4 if they do not arrive within --wait.',
  args: [['<NAME>', 'any text; the same for all processes']],
  options: OPTIONS,
  examples: [
    ['kvorum barrier deploy --parties 3 && ./deploy', ''],
    ['kvorum barrier deploy --inspect', 'number of processes that have arrived'],
  ],
  endsAtOnce: true,
  run: async ({ args: [name = ''], values }) => {
    const { checkName, encodeName } = await import('../parsing/keys.ts');
    checkName(name);
    const json = values.output === 'json';
    if (values.inspect) {
      const { callJson } = await import('../requests/client.ts');
      const request = { method: 'GET', path: `/v1/barriers/${encodeName(name)}` } as const;
      const info = (await callJson(connectionOf(values), request)) as { parties: number; entered: number };
      if (json) await writeJson(info);
      else
        await write(
          info.entered === 0 ? 'no process has arrived\n' : `${info.entered} of ${info.parties} have arrived\n`,
        );
      return EXIT.ok;
    }
    const { parties, ttl, wait: waitMs, owner } = values;
    if (parties === undefined) throw new UsageError('--parties is missing: the number of processes that must arrive');
    const giveUp = new AbortController();
    const signals = new Signals();
    signals.setHandler(() => giveUp.abort());
    return await withClient(values, async (client) => {
      try {
        const { token } = await client.barrier(name, parties).enter({
          ttl,
          wait: waitMs,
          signal: giveUp.signal,
          ...(owner !== undefined && { owner }),
        });
        if (json) await writeJson({ name, token });
        else await write(`all ${parties} have arrived\n`);
        return EXIT.ok;
      } catch (error) {
        if (signals.endSignal !== null) return exitCodeOfSignal(signals.endSignal);
        throw error;
      }
    });
  },
};
