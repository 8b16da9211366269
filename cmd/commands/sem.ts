/** `kvorum sem NAME --permits N [-- COMMAND …]` */
import { MAX_PERMITS } from '../../src/api/limits.ts';
import { withClient } from '../requests/cluster-client.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS } from '../requests/connection.ts';
import { UsageError } from '../exit.ts';
import { hold } from '../hold/hold-while.ts';
import { printableName } from '../output/lock-output.ts';
import { ACQUIRE_OPTIONS } from './lock.ts';
import { option, type Options } from '../parsing/options.ts';
import { integer } from '../parsing/parse.ts';

const OPTIONS = {
  permits: option({
    flags: '--permits <n>',
    description: 'number of permits; a process with another number waits until the name is unused',
    parse: integer(1, MAX_PERMITS),
    fallback: undefined,
    callOnly: true,
  }),
  ...ACQUIRE_OPTIONS,
  ...CLIENT_OPTIONS,
} satisfies Options;

export const sem: CommandDeclaration<typeof OPTIONS> = {
  name: 'sem',
  summary: 'run a command while holding one of several permits',
  description:
    'Run a command while holding a permit of a semaphore, which limits how many run at a time on all machines together.\n' +
    'Environment and exit codes are the same as for `kvorum lock`. `kvorum lock --inspect NAME` shows the holders.',
  args: [['<NAME>', 'any text']],
  options: OPTIONS,
  examples: [['kvorum sem builds --permits 4 --wait forever -- make', 'four builds at a time']],
  takesCommand: true,
  endsAtOnce: true,
  run: async ({ args: [name = ''], values, command }) => {
    const { checkName } = await import('../parsing/keys.ts');
    checkName(name);
    const { permits, ttl, wait, owner, delay } = values;
    if (permits === undefined) throw new UsageError('--permits is missing: the number of permits');
    return await withClient(values, (client) =>
      hold({
        what: `a permit of ${printableName(name)}`,
        command,
        environment: { KVORUM_LOCK: name },
        killAfterMs: values.killAfter,
        expiry: { ttlMs: ttl, delayMs: delay },
        releaseMs: values.timeout,
        json: values.output === 'json',
        again: false,
        acquire: (signal) =>
          client.semaphore(name, permits, { ttl, wait, delay, signal, ...(owner !== undefined && { owner }) }),
      }),
    );
  },
};
