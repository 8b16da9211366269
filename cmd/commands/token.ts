/** `kvorum token create` */
import { MAX_JOIN_TOKEN_MS, MIN_TTL_MS } from '../../src/api/limits.ts';
import type { Member } from '../output/cluster-view.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { EXIT } from '../exit.ts';
import { option, type Options } from '../parsing/options.ts';
import { write, writeJson } from '../output/output.ts';
import { duration, oneOf } from '../parsing/parse.ts';

/** Members in the join command. One is enough; the others are for when it is down. */
const MAX_JOIN_ADDRESSES = 3;

type Role = 'voter' | 'learner' | 'agent';

const OPTIONS = {
  ttl: option({
    flags: '--ttl <duration>',
    description: 'time until the token expires: 1s to 720h (default: 1h)',
    parse: duration(MIN_TTL_MS, MAX_JOIN_TOKEN_MS),
    fallback: undefined,
    callOnly: true,
  }),
  role: option({
    flags: '--role <role>',
    description: 'only role in which nodes can join with the token: voter, learner or agent (default: any)',
    parse: oneOf('voter', 'learner', 'agent'),
    fallback: undefined,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

const create: CommandDeclaration<typeof OPTIONS> = {
  name: 'create',
  summary: 'create a join token',
  description:
    'Create a token with which nodes can join without the cluster secret, and print it. Standard error shows how to use it.\n' +
    'Any node that has the token can join until it expires. It cannot be revoked.',
  args: [],
  options: OPTIONS,
  examples: [
    ['kvorum token create', 'for an hour'],
    ['kvorum token create --ttl 10m --role learner', ''],
    ['kvorum token create > /run/kvorum.token', 'the token alone, for --join-token-file'],
  ],
  run: async ({ values }) => {
    const { ttl, role } = values;
    const connection = connectionOf(values);
    const { callJson } = await import('../requests/client.ts');
    const { bestView } = await import('../output/cluster-view.ts');
    const json = values.output === 'json';
    const members = json ? [] : (await bestView(connection)).members;
    const made = (await callJson(connection, {
      method: 'POST',
      path: '/v1/cluster/tokens',
      json: { ...(ttl !== undefined && { ttl }), ...(role !== undefined && { role }) },
      repeatable: true,
    })) as { readonly token: string; readonly expiresMs: number };
    if (json) {
      await writeJson(made);
      return EXIT.ok;
    }
    await write(`${made.token}\n`);
    // Standard error may end up in a log if a stream is redirected. The token must not get there.
    const shown = process.stdout.isTTY && process.stderr.isTTY ? made.token : 'TOKEN';
    console.error(
      `kvorum: the token expires at ${new Date(made.expiresMs).toISOString()}; to join, run on the new machine:\n\n` +
        `  ${joinCommand(shown, role, members)}\n`,
    );
    return EXIT.ok;
  },
};

export const token: CommandGroup = {
  name: 'token',
  summary: 'join tokens: add nodes without the cluster secret',
  description: 'With a join token, nodes can join for a limited time without the cluster secret.',
  commands: [create],
};

/**
 * Returns the command line for the new machine. The token is in the environment, because `ps` shows
 * command lines to all users.
 */
export function joinCommand(
  joinToken: string,
  role: Role | undefined,
  members: readonly Pick<Member, 'role' | 'addresses' | 'health'>[],
): string {
  const addresses = members
    .filter((member) => member.role === 'voter' && member.health !== 'unreachable')
    .flatMap((member) => member.addresses.slice(0, 1))
    .slice(0, MAX_JOIN_ADDRESSES);
  const join = addresses.length === 0 ? 'HOST:PORT' : addresses.join(',');
  const as = role === undefined || role === 'voter' ? '' : ` --role ${role}`;
  return `KVORUM_JOIN_TOKEN=${joinToken} kvorum start --name NAME --data-dir DIR --listen HOST:PORT --join ${join}${as}`;
}
