/** `kvorum shards create | list | watch | owner | run | move | pause | resume | delete` */
import { MAX_SHARD_DURATION_MS } from '../../src/api/limits.ts';
import type { ShardMap, ShardSpaceInfo } from '../../src/api/shards.ts';
import type { Request } from '../requests/client.ts';
import { withClient } from '../requests/cluster-client.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { EXIT, UsageError, type ExitCode } from '../exit.ts';
import { printableName } from '../output/lock-output.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { printable, printAnswer } from '../output/output.ts';
import { duration, flag, integer } from '../parsing/parse.ts';
import { ratio, shardCount } from '../shards/shards-options.ts';
import { changesOf, showChanges, showShards, showSpace, showSpaces } from '../output/shards-output.ts';
import { run } from '../shards/shards-run.ts';
import { Signals } from '../process/signals.ts';

const SPACE: readonly [string, string] = ['<SPACE>', 'name of the shard space'];

type ClientValues = Values<typeof CLIENT_OPTIONS>;

async function ask(
  values: ClientValues,
  space: string,
  request: Omit<Request, 'path' | 'body' | 'headers'> & { readonly below?: string; readonly json?: unknown },
): Promise<unknown> {
  const { callJson } = await import('../requests/client.ts');
  const { encodeName } = await import('../parsing/keys.ts');
  const { below = '', ...rest } = request;
  return await callJson(connectionOf(values), { ...rest, path: `/v1/shards/${encodeName(space)}${below}` });
}

const CREATE_OPTIONS = {
  shards: option({
    flags: '--shards <n>',
    description: 'number of shards, which cannot be changed later: a power of two from 16 to 16384 (default: 256)',
    parse: shardCount,
    fallback: undefined,
    callOnly: true,
  }),
  drainTimeout: option({
    flags: '--drain-timeout <duration>',
    description: 'longest time for the release of a shard (default: 10s)',
    parse: duration(0, MAX_SHARD_DURATION_MS),
    fallback: undefined,
    callOnly: true,
  }),
  stabilizationTime: option({
    flags: '--stabilization-time <duration>',
    description:
      'time that an instance must be there before it gets shards, and that balancing waits for (default: 3s)',
    parse: duration(0, MAX_SHARD_DURATION_MS),
    fallback: undefined,
    callOnly: true,
  }),
  maxMovingRatio: option({
    flags: '--max-moving-ratio <ratio>',
    description: 'largest part of the shards that balancing drains at the same time (default: 0.1)',
    parse: ratio,
    fallback: undefined,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

const create: CommandDeclaration<typeof CREATE_OPTIONS> = {
  name: 'create',
  summary: 'create a shard space, or change its settings',
  description:
    'Create a shard space. If it exists, the given settings are changed.\n' +
    'A space is also created when its first instance joins.',
  args: [SPACE],
  options: CREATE_OPTIONS,
  examples: [
    ['kvorum shards create orders --shards 256', ''],
    ['kvorum shards create orders --drain-timeout 30s', 'later: a longer drain timeout'],
  ],
  run: async ({ args: [space = ''], values }) => {
    const { shards, drainTimeout, stabilizationTime, maxMovingRatio } = values;
    const json = { shards, drainTimeout, stabilizationTime, maxMovingRatio };
    const answer = (await ask(values, space, { method: 'PUT', json })) as { readonly created: boolean };
    await printAnswer(values, answer, answer.created ? 'created\n' : 'the space exists; its settings are as given\n');
    return EXIT.ok;
  },
};

const LIST_OPTIONS = {
  all: option({
    flags: '--all',
    description: 'a line for each shard of SPACE',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

const list: CommandDeclaration<typeof LIST_OPTIONS> = {
  name: 'list',
  summary: 'show shard spaces, or the instances and shards of one',
  description:
    'Show all shard spaces, or one of them: its instances, with the number of their shards, and the shards that are ' +
    'draining, waiting, or without an owner. Instances that fail or have withdrawn are shown with the reason.\n' +
    'A shard waits if its owners were lost repeatedly soon after they got it.',
  args: [['[SPACE]', 'name of a shard space']],
  options: LIST_OPTIONS,
  examples: [
    ['kvorum shards list', ''],
    ['kvorum shards list orders', ''],
    ['kvorum shards list orders -o json', 'the whole shard map'],
  ],
  run: async ({ args: [space], values }) => {
    if (space === undefined) {
      if (values.all) throw new UsageError('--all needs the name of a SPACE');
      const { callJson } = await import('../requests/client.ts');
      const request = { method: 'GET', path: '/v1/shards' } as const;
      const found = (await callJson(connectionOf(values), request)) as { readonly spaces: readonly ShardSpaceInfo[] };
      await printAnswer(values, found, showSpaces(found.spaces));
      return EXIT.ok;
    }
    const map = (await ask(values, space, { method: 'GET' })) as ShardMap;
    const { readFailing } = await import('../shards/shard-failures.ts');
    const failing = await readFailing(connectionOf(values), space);
    const json = failing.length === 0 ? map : { ...map, failing };
    await printAnswer(values, json, values.all ? showShards(map) : showSpace(map, failing));
    return EXIT.ok;
  },
};

const watch: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'watch',
  summary: 'show changes of instances and owners',
  description:
    'Show the instances and owners of a shard space, and then every change, until Ctrl-C. With -o json, a line is an ' +
    'event of the HTTP API: the whole shard map first, then what changed.',
  args: [SPACE],
  options: CLIENT_OPTIONS,
  examples: [['kvorum shards watch orders', '']],
  notes: 'Lines are VERSION, what happened, INSTANCE, and its address, lease or shards, with tabs between them.',
  endsAtOnce: true,
  run: async ({ args: [space = ''], values }) => {
    const { checkName } = await import('../parsing/keys.ts');
    checkName(space);
    const ended = new AbortController();
    const signals = new Signals();
    signals.setHandler(() => ended.abort());
    return await withClient(values, async (client) => {
      let before: ShardMap | null = null;
      for await (const map of client.shards(space).watch({ signal: ended.signal })) {
        await printAnswer(values, changesOf(before, map), showChanges(before, map));
        before = map;
      }
      return EXIT.ok;
    });
  },
};

interface JsonOwner {
  readonly shard: number;
  readonly instance: string | null;
  readonly address: string | null;
  readonly token: number | null;
}

const owner: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'owner',
  summary: 'show the owner of a key',
  description: 'Show the shard of a key, and the instance that owns it. No owner: exit code 3.',
  args: [SPACE, ['<KEY>', 'any text']],
  options: CLIENT_OPTIONS,
  examples: [['kvorum shards owner orders 42', '']],
  run: async ({ args: [space = '', key = ''], values }) => {
    const request = { method: 'GET', below: '/owner', query: { key } } as const;
    const found = (await ask(values, space, request)) as JsonOwner;
    const { shard, instance, address, token } = found;
    const at = address === null ? '' : ` at ${printable(address)}`;
    const who = instance === null ? 'no owner' : `${printableName(instance)}${at}, token ${token}`;
    await printAnswer(values, found, `shard ${shard}: ${who}\n`);
    return instance === null ? EXIT.notFound : EXIT.ok;
  },
};

const move: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'move',
  summary: 'move a shard to an instance',
  description:
    'Move a shard to an instance. It stays there until the instance leaves or the shard is moved again.\n' +
    'The present owner first finishes its work on the shard.',
  args: [SPACE, ['<SHARD>', 'number of the shard'], ['<INSTANCE>', 'name or lease of the new owner']],
  options: CLIENT_OPTIONS,
  examples: [['kvorum shards move orders 17 shop-3', '']],
  run: async ({ args: [space = '', written = '', to = ''], values }) => {
    const shard = shardNumber(written);
    const answer = (await ask(values, space, { method: 'POST', below: '/move', json: { shard, to } })) as object;
    await printAnswer(values, answer, `shard ${shard} moves to ${printableName(to)}\n`);
    return EXIT.ok;
  },
};

function shardNumber(written: string): number {
  try {
    return integer(0, 16_383)(written, { base: '.' });
  } catch (error) {
    throw new UsageError(`SHARD: "${written}" ${(error as Error).message}`);
  }
}

const pause: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'pause',
  summary: 'stop balancing',
  description: 'Stop balancing, for example during maintenance. Shards without an owner are assigned all the same.',
  args: [SPACE],
  options: CLIENT_OPTIONS,
  examples: [['kvorum shards pause orders', '']],
  run: async ({ args: [space = ''], values }) => await setPaused(values, space, true),
};

const resume: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'resume',
  summary: 'continue balancing',
  description: 'Continue balancing after `kvorum shards pause`.',
  args: [SPACE],
  options: CLIENT_OPTIONS,
  examples: [['kvorum shards resume orders', '']],
  run: async ({ args: [space = ''], values }) => await setPaused(values, space, false),
};

async function setPaused(values: ClientValues, space: string, paused: boolean): Promise<ExitCode> {
  const below = paused ? '/pause' : '/resume';
  const answer = (await ask(values, space, { method: 'POST', below, json: {} })) as object;
  await printAnswer(values, answer, paused ? 'balancing is paused\n' : 'balancing is on\n');
  return EXIT.ok;
}

const remove: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'delete',
  summary: 'delete a shard space that has no instances',
  description: 'Delete a shard space. Exit code 3 if there is no such space, 4 if it has instances.',
  args: [SPACE],
  options: CLIENT_OPTIONS,
  examples: [['kvorum shards delete orders', '']],
  run: async ({ args: [space = ''], values }) => {
    const answer = (await ask(values, space, { method: 'DELETE' })) as { readonly deleted: boolean };
    await printAnswer(values, answer, answer.deleted ? 'deleted\n' : 'there is no such space\n');
    return answer.deleted ? EXIT.ok : EXIT.notFound;
  },
};

export const shards: CommandGroup = {
  name: 'shards',
  summary: 'shards: instances of a service share the work',
  description:
    'The shards of a space are divided among the instances of a service. Each shard has exactly one owner, with a ' +
    'fencing token.',
  commands: [create, list, watch, owner, run, move, pause, resume, remove],
};
