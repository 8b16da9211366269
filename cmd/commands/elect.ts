/** `kvorum elect NAME [-- COMMAND …]`, `kvorum elect NAME --inspect | --observe` */
import type { ElectionInfo } from '../../src/client/index.ts';
import { campaigner } from '../hold/campaign.ts';
import { withClient } from '../requests/cluster-client.ts';
import type { CommandDeclaration } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { EXIT, UsageError, type ExitCode } from '../exit.ts';
import { COMMAND_OPTIONS, HOLDING_OPTIONS, hold } from '../hold/hold-while.ts';
import { printableName, showOwner } from '../output/lock-output.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { printable, write, writeJson } from '../output/output.ts';
import { flag, text, wait } from '../parsing/parse.ts';
import { Signals } from '../process/signals.ts';

const CAMPAIGN_OPTIONS = {
  value: option({
    flags: '--value <text>',
    description: 'value that the leader publishes, such as its address',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  wait: option({
    flags: '--wait <duration>',
    description: 'how long to campaign, or forever (default: forever)',
    parse: wait,
    fallback: Infinity,
    callOnly: true,
  }),
  once: option({
    flags: '--once',
    description: 'if leadership is lost, exit with code 70 instead of campaigning again',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...HOLDING_OPTIONS,
  ...COMMAND_OPTIONS,
} satisfies Options;

const OPTIONS = {
  ...CAMPAIGN_OPTIONS,
  inspect: option({
    flags: '--inspect',
    description: 'show the leader: exit code 3 if there is none',
    parse: flag,
    fallback: false,
    callOnly: true,
    group: 'Instead of campaigning:',
  }),
  observe: option({
    flags: '--observe',
    description: 'show the leader, and its changes until Ctrl-C; of several quick changes, perhaps only the last',
    parse: flag,
    fallback: false,
    callOnly: true,
    group: 'Instead of campaigning:',
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

export const elect: CommandDeclaration<typeof OPTIONS> = {
  name: 'elect',
  summary: 'run a command while this process is the leader',
  description:
    'Campaign for leadership, and run a command while leading.\n' +
    'The command gets the term in KVORUM_FENCE, the name in KVORUM_ELECTION, the lease in KVORUM_LEASE. ' +
    'If leadership is lost, the command is stopped, and runs again after the next election that is won. ' +
    'When the command ends, this process resigns. Without a command: lead until Ctrl-C, and print the term.\n' +
    "Exit code: the command's own (128+n if signal n ended it); 4 if not elected within --wait; " +
    '70 if leadership is lost with --once.',
  args: [['<NAME>', 'any text']],
  options: OPTIONS,
  examples: [
    ['kvorum elect relay --value 10.0.0.7:8080 -- ./relay', 'one relay at a time; if it fails, another takes over'],
    ['kvorum elect relay --inspect', 'the leader'],
    ['kvorum elect relay --observe -o json', 'one line per change'],
  ],
  notes:
    'If no node answers at the start, the exit code is 5. Once it has led, it campaigns through an outage of ' +
    'the cluster.\n' +
    'Signals, and the way in which the command is stopped, are those of `kvorum lock`.',
  takesCommand: true,
  queryOptions: ['inspect', 'observe'],
  endsAtOnce: true,
  run: async ({ args: [name = ''], values, given, command }) => {
    const { checkName } = await import('../parsing/keys.ts');
    checkName(name);
    if (values.inspect || values.observe) {
      if (values.inspect && values.observe) throw new UsageError('give --inspect or --observe, not both');
      if (command.length > 0 || Object.keys(CAMPAIGN_OPTIONS).some((key) => given.has(key))) {
        throw new UsageError(
          `--${values.inspect ? 'inspect' : 'observe'} does not campaign: it takes neither a command nor campaign options`,
        );
      }
      return values.inspect ? await inspect(name, values) : await observe(name, values);
    }
    const { value, ttl, wait: waitMs, owner } = values;
    return await withClient(values, (client) =>
      hold({
        what: `leadership of ${printableName(name)}`,
        command,
        environment: { KVORUM_ELECTION: name },
        killAfterMs: values.killAfter,
        expiry: { ttlMs: ttl, delayMs: 0 },
        releaseMs: values.timeout,
        json: values.output === 'json',
        again: !values.once,
        acquire: campaigner(client.election(name), waitMs, {
          ttl,
          ...(value !== undefined && { value }),
          ...(owner !== undefined && { owner }),
        }),
      }),
    );
  },
};

async function inspect(name: string, values: Values<typeof OPTIONS>): Promise<ExitCode> {
  const { callJson } = await import('../requests/client.ts');
  const { encodeName } = await import('../parsing/keys.ts');
  const request = { method: 'GET', path: `/v1/elections/${encodeName(name)}` } as const;
  const found = (await callJson(connectionOf(values), request)) as ElectionInfo;
  await show(found, values);
  return found.leader === null ? EXIT.notFound : EXIT.ok;
}

async function observe(name: string, values: Values<typeof OPTIONS>): Promise<ExitCode> {
  const ended = new AbortController();
  const signals = new Signals();
  signals.setHandler(() => ended.abort());
  return await withClient(values, async (client) => {
    for await (const info of client.election(name).observe({ signal: ended.signal })) await show(info, values);
    return EXIT.ok;
  });
}

async function show(info: ElectionInfo, { output }: Values<typeof OPTIONS>): Promise<void> {
  if (output === 'json') return await writeJson(info);
  const { leader, value, token } = info;
  if (leader === null) return await write('no leader\n');
  const stands = value === null ? '' : `, value ${JSON.stringify(printable(value))}`;
  await write(`leader: ${showOwner(leader.owner)}${stands}, term ${token}, lease ${leader.lease}\n`);
}
