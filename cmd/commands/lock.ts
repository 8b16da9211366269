/** `kvorum lock NAME [-- COMMAND …]`, `kvorum lock --inspect | --list | --break [NAME]` */
import { MAX_LOCK_DELAY_MS } from '../../src/api/limits.ts';
import { withClient } from '../requests/cluster-client.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { EXIT, UsageError, type ExitCode } from '../exit.ts';
import { COMMAND_OPTIONS, HOLDING_OPTIONS, hold } from '../hold/hold-while.ts';
import { printableName, showLocks, showLock, type JsonLock } from '../output/lock-output.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { printAnswer } from '../output/output.ts';
import { allPages } from '../output/pages.ts';
import { duration, flag, integer, oneOf, wait } from '../parsing/parse.ts';

/** Options of locks and of semaphores, which are locks with several permits. */
export const ACQUIRE_OPTIONS = {
  wait: option({
    flags: '--wait <duration>',
    description: 'how long to wait in the queue, or forever (default: 0s)',
    parse: wait,
    fallback: 0,
    callOnly: true,
  }),
  ...HOLDING_OPTIONS,
  delay: option({
    flags: '--delay <duration>',
    description: 'lock delay: time without a new holder after one was lost, up to 1h (default: 0s)',
    parse: duration(0, MAX_LOCK_DELAY_MS),
    fallback: 0,
    callOnly: true,
  }),
  ...COMMAND_OPTIONS,
} satisfies Options;

const OPTIONS = {
  mode: option({
    flags: '--mode <mode>',
    description: 'read: shared with other readers; write: exclusive (default: write)',
    parse: oneOf('read', 'write'),
    fallback: 'write' as const,
    callOnly: true,
  }),
  ...ACQUIRE_OPTIONS,
  inspect: option({
    flags: '--inspect',
    description: 'show the holders and waiters of NAME: exit code 3 if there are none',
    parse: flag,
    fallback: false,
    callOnly: true,
    group: 'Instead of acquiring:',
  }),
  list: option({
    flags: '--list',
    description: 'show all names in use, or all that begin with NAME',
    parse: flag,
    fallback: false,
    callOnly: true,
    group: 'Instead of acquiring:',
  }),
  break: option({
    flags: '--break',
    description: 'take NAME, a lock or an election, from its holders by force; they notice at their next renewal',
    parse: flag,
    fallback: false,
    callOnly: true,
    group: 'Instead of acquiring:',
  }),
  token: option({
    flags: '--token <n>',
    description: 'with --break: only from the holder with this fencing token',
    parse: integer(1, Number.MAX_SAFE_INTEGER),
    fallback: undefined,
    callOnly: true,
    group: 'Instead of acquiring:',
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

export const lock: CommandDeclaration<typeof OPTIONS> = {
  name: 'lock',
  summary: 'run a command while holding a lock',
  description:
    'Run a command while holding a lock.\n' +
    'The command gets the fencing token in KVORUM_FENCE, the name in KVORUM_LOCK, the lease in KVORUM_LEASE. ' +
    'Without a command: hold the lock until Ctrl-C, and print the token.\n' +
    "Exit code: the command's own (128+n if signal n ended it); 4 if the lock was not free within --wait; " +
    '70 if the lock was lost and the command was stopped.',
  args: [['[NAME]', 'any text']],
  options: OPTIONS,
  examples: [
    ['kvorum lock nightly -- ./backup.sh', 'only if no other process runs it'],
    ['kvorum lock nightly --wait 10m -- ./backup.sh', 'wait up to 10 minutes for the lock'],
    ['kvorum lock config --mode read -- ./serve', 'shared with other readers'],
    ['kvorum lock --inspect nightly', 'its holders and waiters'],
    ['kvorum lock --break nightly', 'release it by force'],
    ['kvorum lock -- -x -- make', 'a name that begins with a dash'],
  ],
  notes:
    'Signals are passed on to the command. A process that is paused for longer than --ttl (a closed\n' +
    'laptop, SIGSTOP) loses the lock and notices it only when it continues. So the protected resource\n' +
    'should reject a token that is smaller than the largest one it has seen.',
  takesCommand: true,
  queryOptions: ['inspect', 'list', 'break'],
  endsAtOnce: true,
  run: async ({ args: [name], values, given, command }) => {
    const modes = (['inspect', 'list', 'break'] as const).filter((mode) => values[mode]);
    if (modes.length > 1) throw new UsageError('give one of --inspect, --list, --break');
    const [mode] = modes;
    if (values.token !== undefined && mode !== 'break') throw new UsageError('--token needs --break');
    if (mode !== undefined) {
      const idle = Object.keys(ACQUIRE_OPTIONS)
        .concat('mode')
        .filter((key) => given.has(key));
      if (command.length > 0 || idle.length > 0) {
        throw new UsageError(`--${mode} does not acquire the lock: it takes neither a command nor acquire options`);
      }
      if (mode === 'list') return await list(name ?? '', values);
    }
    if (name === undefined) throw new UsageError('NAME is missing');
    const { checkName } = await import('../parsing/keys.ts');
    checkName(name);
    if (mode === 'inspect') return await inspect(name, values);
    if (mode === 'break') return await breakLock(name, values);
    const { ttl, wait: waitMs, owner, delay } = values;
    return await withClient(values, (client) =>
      hold({
        what: `lock ${printableName(name)}`,
        command,
        environment: { KVORUM_LOCK: name },
        killAfterMs: values.killAfter,
        expiry: { ttlMs: ttl, delayMs: delay },
        releaseMs: values.timeout,
        json: values.output === 'json',
        again: false,
        acquire: (signal) =>
          client.lock(name, {
            mode: values.mode,
            ttl,
            wait: waitMs,
            delay,
            signal,
            ...(owner !== undefined && { owner }),
          }),
      }),
    );
  },
};

async function inspect(name: string, values: Values<typeof OPTIONS>): Promise<ExitCode> {
  const { callJson } = await import('../requests/client.ts');
  const { encodeName } = await import('../parsing/keys.ts');
  const request = { method: 'GET', path: `/v1/locks/${encodeName(name)}` } as const;
  const found = (await callJson(connectionOf(values), request)) as JsonLock;
  await printAnswer(values, found, showLock(found));
  return found.holders.length + found.queue.length === 0 ? EXIT.notFound : EXIT.ok;
}

async function list(prefix: string, values: Values<typeof OPTIONS>): Promise<ExitCode> {
  const query = { prefix: prefix || undefined };
  const locks = await allPages<JsonLock>(connectionOf(values), '/v1/locks', 'locks', query);
  await printAnswer(values, { locks }, showLocks(locks));
  return EXIT.ok;
}

async function breakLock(name: string, values: Values<typeof OPTIONS>): Promise<ExitCode> {
  const { callJson } = await import('../requests/client.ts');
  const { encodeName } = await import('../parsing/keys.ts');
  const query = { token: values.token };
  const request = { method: 'DELETE', path: `/v1/locks/${encodeName(name)}`, query } as const;
  const result = (await callJson(connectionOf(values), request)) as { readonly broken: number };
  await printAnswer(values, result, `broken ${result.broken}\n`);
  return EXIT.ok;
}
