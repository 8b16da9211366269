/** Options of `kvorum start` for a node that joins a running cluster. */
import type { NodeOptions } from '../../src/api/kvorum-node.ts';
import { UsageError } from '../exit.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { addresses, filePath, flag, integer, nodeName, oneOf, reachableAddress, text } from '../parsing/parse.ts';
import { readJoinToken } from '../commands/secret.ts';

const JOINING = 'Joining a running cluster:';

export const JOIN_OPTIONS = {
  join: option({
    flags: '--join <host:port,...>',
    description:
      'peer addresses of members of one cluster: one is enough, and a DNS name stands for each of its addresses; a new node that --initial-cluster names joins only if this cluster is formed; later, addresses at which to look for members that have moved',
    parse: addresses,
    fallback: undefined,
    group: JOINING,
  }),
  role: option({
    flags: '--role <role>',
    description: 'voter (once it has caught up), learner (has the log, no vote), or agent (has neither)',
    parse: oneOf('voter', 'learner', 'agent'),
    fallback: undefined,
    shown: 'voter',
    group: JOINING,
  }),
  voters: option({
    flags: '--voters <n>',
    description:
      'number of voters that the cluster keeps by itself: 3, 5, 7 or 9; the other members are spares, and take the vote of a member that stops or is lost',
    parse: integer(3, 9),
    fallback: undefined,
    shown: 'each member keeps its vote',
    group: JOINING,
  }),
  ephemeral: option({
    flags: '--ephemeral',
    description:
      'with --voters: the disk ends with this node, so it always gives up its vote when it stops; the last voter stores a final backup',
    parse: flag,
    fallback: false,
    group: JOINING,
  }),
  replace: option({
    flags: '--replace <name>',
    description: 'name or id of the member that this node replaces, once it has caught up',
    parse: nodeName,
    fallback: undefined,
    group: JOINING,
  }),
  joinToken: option({
    flags: '--join-token <token>',
    description: 'join token from `kvorum token create`, instead of the secret',
    parse: text,
    fallback: undefined,
    callOnly: true,
    group: JOINING,
  }),
  joinTokenFile: option({
    flags: '--join-token-file <file>',
    description: 'file with the join token; the token may also be in KVORUM_JOIN_TOKEN',
    parse: filePath,
    fallback: undefined,
    group: JOINING,
  }),
  advertise: option({
    flags: '--advertise <host:port>',
    description: 'address under which other nodes reach the peer port, if it differs from --listen',
    parse: reachableAddress,
    fallback: undefined,
    shown: 'its own in --initial-cluster, else --listen',
    group: JOINING,
  }),
} satisfies Options;

type JoinNodeOptions = Pick<
  NodeOptions,
  'join' | 'role' | 'voters' | 'ephemeral' | 'replaces' | 'joinToken' | 'advertise'
>;

/**
 * Checks and converts the options. Only the node knows whether it needs a secret or a token: it
 * needs neither once its data directory is in use.
 * @throws KvorumError
 */
export function joinOptions(
  values: Values<typeof JOIN_OPTIONS>,
  environment: Readonly<Record<string, string | undefined>>,
): JoinNodeOptions {
  const { join, role, voters, ephemeral, replace, advertise, joinTokenFile } = values;
  if (values.joinToken !== undefined && joinTokenFile !== undefined) {
    throw new UsageError('give --join-token or --join-token-file, not both');
  }
  const joinToken = readJoinToken(values.joinToken, joinTokenFile, environment);
  if (join === undefined) {
    const of = { '--role': role, '--replace': replace, 'a join token': joinToken };
    const [useless] = Object.entries(of).find(([, value]) => value !== undefined) ?? [];
    if (useless !== undefined) throw new UsageError(`${useless} needs --join, which is missing`);
  }
  if (role === 'agent' && replace !== undefined) {
    throw new UsageError('--replace cannot be used with --role agent');
  }
  return {
    ...(join !== undefined && { join }),
    ...(role !== undefined && { role }),
    ...(voters !== undefined && { voters }),
    ...(ephemeral && { ephemeral }),
    ...(replace !== undefined && { replaces: replace }),
    ...(joinToken !== undefined && { joinToken }),
    ...(advertise !== undefined && { advertise }),
  };
}
