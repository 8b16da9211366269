/** `kvorum member list | add | promote | demote | replace | remove | lead` */
import type { Connection, Request } from '../requests/client.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import type { MemberInfo } from '../../src/client/index.ts';
import { EXIT, UsageError, type ExitCode } from '../exit.ts';
import { encodeName } from '../parsing/keys.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { shownRole } from '../output/member-role.ts';
import { printable, table, printAnswer } from '../output/output.ts';
import { flag, nodeName, oneOf, peerId, reachableAddress } from '../parsing/parse.ts';

/** Answer of the HTTP API to a change of a member. */
interface MemberAnswer {
  readonly id: string;
  readonly name: string;
  readonly role: 'voter' | 'learner';
}

type ClientValues = Values<typeof CLIENT_OPTIONS>;

const MEMBER: readonly [string, string] = ['<NAME>', 'name or id of the member'];
const WAITS = 'Waits up to --timeout until the learner has caught up: exit code 4 if it has not.';

const LIST_OPTIONS = {
  watch: option({
    flags: '--watch',
    description: 'show the members again after every change, until Ctrl-C',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

const list: CommandDeclaration<typeof LIST_OPTIONS> = {
  name: 'list',
  summary: 'show the members of the cluster',
  description:
    'Show the members, as seen by the leader if it is among the endpoints, otherwise by the most up-to-date node.\n' +
    'ROLE is spare for a learner that --voters may give a vote, and gone for a learner that it will remove.\n' +
    'MATCH is the last log entry that a member has; only the leader knows it for other members.\n' +
    'HEALTH is suspect if a member has not answered recently, unreachable if it has left or was declared dead.',
  args: [],
  options: LIST_OPTIONS,
  examples: [
    ['kvorum member list', ''],
    ['kvorum member list --watch', 'and again after every change'],
    ['kvorum member list -o json', 'for programs'],
  ],
  run: async ({ values }) => {
    if (values.watch) return await watchList(values);
    const { bestView } = await import('../output/cluster-view.ts');
    const { clusterId, leader, members } = await bestView(connectionOf(values));
    await printAnswer(values, { clusterId, leader, members }, listed(members));
    return EXIT.ok;
  },
};

/** Shows the members as one node sees them. After a failure, another node continues. */
async function watchList(values: Values<typeof LIST_OPTIONS>): Promise<ExitCode> {
  const { withClient } = await import('../requests/cluster-client.ts');
  const { Signals } = await import('../process/signals.ts');
  const ended = new AbortController();
  const signals = new Signals();
  signals.setHandler(() => ended.abort());
  return await withClient(values, async (client) => {
    let isFirst = true;
    for await (const members of client.members.watch({ signal: ended.signal })) {
      await printAnswer(values, { members }, `${isFirst ? '' : '\n'}${listed(members)}`);
      isFirst = false;
    }
    return EXIT.ok;
  });
}

type Listed = Pick<MemberInfo, 'name' | 'id' | 'addresses' | 'http' | 'matchIndex' | 'isSpare' | 'isGone'> & {
  readonly role: string;
  readonly health: string;
};

function listed(members: readonly Listed[]): string {
  return table(
    ['NAME', 'ID', 'ROLE', 'ADDRESS', 'HTTP', 'HEALTH', 'MATCH'],
    members.map(({ name, id, addresses, http, health, matchIndex, ...member }) =>
      [name, id, shownRole(member), addresses.join(',') || '-', http ?? '-', health, String(matchIndex ?? '-')].map(
        printable,
      ),
    ),
  );
}

const ADD_OPTIONS = {
  peerId: option({
    flags: '--peer-id <id>',
    description: 'identity of the node: its libp2p peer id',
    parse: peerId,
    fallback: undefined,
    callOnly: true,
  }),
  address: option({
    flags: '--address <host:port>',
    description: 'peer address under which the other members reach it',
    parse: reachableAddress,
    fallback: undefined,
    callOnly: true,
  }),
  role: option({
    flags: '--role <role>',
    description: 'voter: a learner that is promoted once it has caught up; learner: stays a learner (default: voter)',
    parse: oneOf('voter', 'learner'),
    fallback: undefined,
    callOnly: true,
  }),
  replaces: option({
    flags: '--replaces <name>',
    description: 'name or id of the member that it replaces',
    parse: nodeName,
    fallback: undefined,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

const add: CommandDeclaration<typeof ADD_OPTIONS> = {
  name: 'add',
  summary: 'add a node that cannot add itself',
  description:
    'Add a node to the cluster. A node that is started with --join adds itself.\n' +
    'The node begins as a learner, which receives the log and has no vote.',
  args: [['<NAME>', 'name of the new member']],
  options: ADD_OPTIONS,
  examples: [
    ['kvorum member add n4 --peer-id 12D3KooW… --address 10.0.0.4:7201', 'a voter, once it has caught up'],
    ['kvorum member add n4 --peer-id 12D3KooW… --address 10.0.0.4:7201 --role learner', 'reads only'],
    ['kvorum member add n3 --peer-id 12D3KooW… --address 10.0.0.4:7201 --replaces n3', 'n3 has lost its disk'],
  ],
  run: async ({ args: [written = ''], values }) => {
    const { peerId: identity, address, role, replaces } = values;
    const name = newName(written);
    if (identity === undefined) throw new UsageError('--peer-id is missing');
    if (address === undefined) throw new UsageError('--address is missing');
    const json = { name, peerId: identity, address, ...(role && { role }), ...(replaces && { replaces }) };
    const added = (await change(values, { method: 'POST', path: '/v1/cluster/members', json })) as MemberAnswer;
    await printAnswer(values, added, `${shown(added)} is a ${added.role}${whatFollows(added, role, replaces)}\n`);
    return EXIT.ok;
  },
};

const promote: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'promote',
  summary: 'make a learner a voter',
  description: `Make a learner a voter. It is not an error if it is a voter already.\n${WAITS}`,
  args: [MEMBER],
  options: CLIENT_OPTIONS,
  examples: [
    ['kvorum member promote n4', ''],
    ['kvorum member promote n4 --timeout 60s', 'wait longer for it to catch up'],
  ],
  run: async ({ args: [member = ''], values }) => {
    const promoted = (await change(values, post(member, 'promote'))) as MemberAnswer;
    await printAnswer(values, promoted, `${shown(promoted)} is a voter; it counts for the majority from now on\n`);
    return EXIT.ok;
  },
};

const demote: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'demote',
  summary: 'make a voter a learner',
  description:
    'Make a voter a learner, which keeps the log and serves reads. The last voter cannot be demoted: exit code 4.',
  args: [MEMBER],
  options: CLIENT_OPTIONS,
  examples: [['kvorum member demote n3', 'before its machine is down for a while']],
  run: async ({ args: [member = ''], values }) => {
    const demoted = (await change(values, post(member, 'demote'))) as MemberAnswer;
    const what = `${shown(demoted)} is a learner; it has no vote until \`kvorum member promote ${demoted.name}\`\n`;
    await printAnswer(values, demoted, what);
    return EXIT.ok;
  },
};

const replace: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'replace',
  summary: 'replace a member by another one',
  description:
    'Replace a member by another one, usually a learner. The old member is removed.\n' +
    `This is a single change: the cluster never has fewer voters meanwhile.\n${WAITS}`,
  args: [
    ['<OLD>', 'name or id of the member that is removed'],
    ['<NEW>', 'name or id of the member that replaces it'],
  ],
  options: CLIENT_OPTIONS,
  examples: [['kvorum member replace n3 n4', '']],
  run: async ({ args: [old = '', by = ''], values }) => {
    encodeName(by);
    const answer = (await change(values, { ...post(old, 'replace'), json: { by } })) as MemberAnswer;
    const what = `${shown(answer)} is a ${answer.role} and has replaced ${printable(old)}, which is removed: its node stops\n`;
    await printAnswer(values, answer, what);
    return EXIT.ok;
  },
};

const remove: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'remove',
  summary: 'remove a member',
  description:
    'Remove a member. It is not an error if it does not exist. The last voter cannot be removed: exit code 4.\n' +
    'Its name can be used again, but not its identity: to join again, the node needs an empty data directory.',
  args: [MEMBER],
  options: CLIENT_OPTIONS,
  examples: [['kvorum member remove n3', '']],
  run: async ({ args: [written = ''], values }) => {
    const named = encodeName(written);
    const connection = connectionOf(values);
    const { bestView } = await import('../output/cluster-view.ts');
    const known = memberIn((await bestView(connection)).members, written);
    // Retries remove the member by its id, because another member may have the name by then.
    if (known !== undefined) {
      await change(values, { method: 'DELETE', path: `/v1/cluster/members/${encodeName(known.id)}` });
    }
    const removed = known !== undefined || (await removeUnknown(connection, named));
    const what = known === undefined ? printable(written) : shown(known);
    const line = removed
      ? `removed ${what}: its node stops, and can only join again with an empty data directory\n`
      : `there is no member ${what}: nothing to remove\n`;
    await printAnswer(values, { removed }, line);
    return EXIT.ok;
  },
};

const lead: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'lead',
  summary: 'make a voter the leader',
  description:
    'Transfer leadership to a voter. It is not an error if it leads already.\n' +
    'It stays the leader until the next election, or until it gets slow.',
  args: [MEMBER],
  options: CLIENT_OPTIONS,
  examples: [['kvorum member lead n2', '']],
  run: async ({ args: [to = ''], values }) => {
    // The API takes a request without a name for "any other voter".
    encodeName(to);
    const request = { method: 'POST', path: '/v1/cluster/transfer-leadership', json: { to } } as const;
    const answer = (await change(values, request)) as { readonly leader: string | null };
    await printAnswer(values, answer, `${printable(answer.leader ?? to)} is the leader\n`);
    return EXIT.ok;
  },
};

function memberIn<M extends Pick<MemberInfo, 'id' | 'name'> & { readonly role: string }>(
  members: readonly M[],
  written: string,
): M | undefined {
  // Agents are not members. They leave when their process ends.
  const known = members.filter(({ role }) => role !== 'agent');
  return known.find(({ id }) => id === written) ?? known.find(({ name }) => name === written);
}

/**
 * Removes a member that is not in the member list, which may lag. Sent only once: after a lost
 * answer, a retry would report that there is no such member even if the first attempt removed it.
 */
async function removeUnknown(connection: Connection, name: string): Promise<boolean> {
  const { call, jsonOf } = await import('../requests/client.ts');
  const answer = await call(connection, { method: 'DELETE', path: `/v1/cluster/members/${name}` });
  return (jsonOf(answer) as { readonly removed: boolean }).removed;
}

export const member: CommandGroup = {
  name: 'member',
  summary: 'members of the cluster: list, add, promote, demote, replace, remove, lead',
  description:
    'Members of the cluster. A change needs a majority, does not interrupt reads and writes, and may be repeated.\n' +
    'Exit code 4: the change is not possible now, and nothing has changed.\n' +
    'A new node usually adds itself: see `kvorum help start`, --join.',
  commands: [list, add, promote, demote, replace, remove, lead],
};

function post(member: string, what: string): Pick<Request, 'method' | 'path'> {
  return { method: 'POST', path: `/v1/cluster/members/${encodeName(member)}/${what}` };
}

/** Sends a change until a node answers. A change that was made before counts as done. */
async function change(
  values: ClientValues,
  request: Pick<Request, 'method' | 'path'> & { readonly json?: unknown },
): Promise<unknown> {
  const { callJson } = await import('../requests/client.ts');
  const connection: Connection = connectionOf(values);
  return await callJson(connection, { ...request, repeatable: true });
}

function shown({ name, id }: Pick<MemberAnswer, 'name' | 'id'>): string {
  return `${printable(name)} (id ${printable(id)})`;
}

/** Describes the next steps of a member that was added. */
function whatFollows({ name, role }: MemberAnswer, wanted: string | undefined, replaces: string | undefined): string {
  if (role === 'voter') return '';
  const removed = replaces === name ? `; the old ${name} is removed` : '';
  const place = replaces === undefined || replaces === name ? '' : `replaces ${replaces}`;
  if (wanted === 'learner') {
    const then = place === '' ? '' : `; it ${place} once it has caught up`;
    return `${removed}${then}; it has no vote until \`kvorum member promote ${name}\``;
  }
  const then = place === '' ? 'becomes a voter' : `becomes a voter and ${place}`;
  return `${removed}; it ${then} once it has caught up: see \`kvorum member list\``;
}

function newName(written: string): string {
  try {
    return nodeName(written, { base: '.' });
  } catch (error) {
    throw new UsageError(`NAME: "${written}" ${(error as Error).message}`);
  }
}
