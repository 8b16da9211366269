/**
 * `kvorum kit topics | transfer | subscribers | unsubscribe | parked | replay | drop | tables`.
 * kit-runs.ts has the commands for runs.
 */
import { KvorumError } from '../../src/errors.ts';
import { CONFIG_OPTION, type CommandDeclaration, type CommandGroup } from '../command.ts';
import { EXIT, UsageError, type ExitCode } from '../exit.ts';
import { checkNames, KIT_OPTIONS, printList, withKit, type KitInvocation } from '../kit/kit-client.ts';
import { option, type Options } from '../parsing/options.ts';
import { showParked, showSubscribers, showTopics, sumTopics } from '../output/kit-output.ts';
import { printableName } from '../output/lock-output.ts';
import { printAnswer } from '../output/output.ts';
import { flag, text } from '../parsing/parse.ts';
import { lookUpRun } from './kit-run.ts';
import { cancel, restart, retry, settle, undo } from './kit-repair.ts';
import { continueHeld, exportJournals, runs } from './kit-runs.ts';
import { sendToRun, startFlow } from './kit-send.ts';
import { reset } from './kit-reset.ts';
import { set, settings } from './kit-settings.ts';

const TOPIC: readonly [string, string] = ['<TOPIC>', 'name of the topic'];
const SERVICE: readonly [string, string] = ['<SERVICE>', 'name of the service'];
const KEY: readonly [string, string] = ['<KEY>', 'key of the event, for example the id of an order'];

const topics: CommandDeclaration<typeof KIT_OPTIONS> = {
  name: 'topics',
  summary: 'show the topics',
  description: 'Show the topics, with the services that publish them and the number of their events.',
  args: [],
  options: KIT_OPTIONS,
  examples: [['kvorum kit topics', '']],
  run: async ({ values, given }) => {
    const { countEvents, listTopics } = await import('../../src/kit/tools.ts');
    return await withKit({ values, given }, { isList: true }, async (cells) => {
      const lists = await cells.list(
        async (client) =>
          await Promise.all(
            (await listTopics(client)).map(async ({ name, registration }) => ({
              topic: name,
              service: registration?.service || null,
              retention: registration?.retention ?? 'processed',
              events: await countEvents(client, name),
            })),
          ),
      );
      const found = sumTopics(lists.flat());
      return await printList({ values, given }, cells, { topics: found }, showTopics(found));
    });
  },
};

const transfer: CommandDeclaration<typeof KIT_OPTIONS> = {
  name: 'transfer',
  summary: 'let another service publish a topic',
  description:
    'Transfer a topic to another service. This takes 15 s, in which the events of both services wait.\n' +
    'First stop the instances that publish the topic until now, or deploy a version that does not publish it.\n' +
    'If the command is interrupted, repeat it: until then, no service publishes the topic.\n' +
    'Exit code 3 if there is no such topic.',
  args: [TOPIC, ['<SERVICE>', 'name of the service that publishes the topic from now on']],
  options: KIT_OPTIONS,
  examples: [['kvorum kit transfer orders shop', '']],
  run: async ({ args: [topic = '', service = ''], values, given }) => {
    const { transferTopic } = await import('../../src/kit/tools.ts');
    return await withKit({ values, given }, {}, async (cells) => {
      // No error: a new service cannot start with the topic before the transfer.
      await checkNames(cells, { service }).catch((error: unknown) => {
        if (!KvorumError.is(error, 'ERR_NOT_FOUND')) throw error;
        if (values.output === 'text') console.error(`kvorum: warning: ${error.message}`);
      });
      const isTransferred = (await cells.change((client) => transferTopic(client, { topic, service }))).includes(true);
      const done = `${printableName(topic)} belongs to ${printableName(service)}\n`;
      await printAnswer(values, { transferred: isTransferred }, isTransferred ? done : 'there is no such topic\n');
      if (!isTransferred) await checkNames(cells, { topic });
      return isTransferred ? EXIT.ok : EXIT.notFound;
    });
  },
};

const subscribers: CommandDeclaration<typeof KIT_OPTIONS> = {
  name: 'subscribers',
  summary: 'show the subscribers of topics',
  description:
    'Show the services that subscribe to a topic, or to any, and how many events each has not processed (up to 5 s ago).',
  args: [['[TOPIC]', 'name of a topic']],
  options: KIT_OPTIONS,
  examples: [
    ['kvorum kit subscribers', ''],
    ['kvorum kit subscribers orders', ''],
  ],
  run: async ({ args: [topic], values, given }) => {
    const { listSubscribers, listTopics, sumSubscribers } = await import('../../src/kit/tools.ts');
    return await withKit({ values, given }, { isList: true }, async (cells) => {
      const lists = await cells.list(async (client) => {
        const names = topic === undefined ? (await listTopics(client)).map(({ name }) => name) : [topic];
        return await Promise.all(names.map((name) => listSubscribers(client, name)));
      });
      const found = sumSubscribers(lists.flat(2));
      const code = await printList({ values, given }, cells, { subscribers: found }, showSubscribers(found));
      if (found.length === 0) await checkNames(cells, { topic });
      return code === EXIT.ok && topic !== undefined && found.length === 0 ? EXIT.notFound : code;
    });
  },
};

const unsubscribe: CommandDeclaration<typeof KIT_OPTIONS> = {
  name: 'unsubscribe',
  summary: 'remove a subscriber that no longer exists',
  description:
    'Remove a subscriber that no longer exists, with its parked events. Its topic then keeps no events for it.\n' +
    'Exit code 3 if there is no such subscriber, 4 if instances of the service subscribe to it.',
  args: [TOPIC, SERVICE],
  options: KIT_OPTIONS,
  examples: [['kvorum kit unsubscribe orders billing', '']],
  run: async ({ args: [topic = '', service = ''], values, given }) => {
    const { checkNotSubscribed, unsubscribe: removePositions } = await import('../../src/kit/tools.ts');
    return await withKit({ values, given }, { service, checksNames: true }, async (cells) => {
      await cells.read((client) => checkNotSubscribed(client, topic, service));
      const positions = await cells.change((client) => removePositions(client, topic, service));
      const isRemoved = positions.some((count) => count > 0);
      await printAnswer(values, { removed: isRemoved }, isRemoved ? 'removed\n' : 'there is no such subscriber\n');
      if (!isRemoved) await checkNames(cells, { service, topic });
      return isRemoved ? EXIT.ok : EXIT.notFound;
    });
  },
};

const parked: CommandDeclaration<typeof KIT_OPTIONS> = {
  name: 'parked',
  summary: 'show events that a service could not process',
  description:
    'Show the events that a service could not process, one for each key. Later events of the key wait behind it.\n' +
    'A dead event is not tried again: see `kvorum kit replay` and `kvorum kit drop`.',
  args: [SERVICE],
  options: KIT_OPTIONS,
  examples: [['kvorum kit parked billing', '']],
  run: async ({ args: [service = ''], values, given }) => {
    const { listParked } = await import('../../src/kit/tools.ts');
    return await withKit({ values, given }, { service, isList: true }, async (cells) => {
      const found = (await cells.list((client) => listParked(client, service))).flat();
      return await printList({ values, given }, cells, { parked: found }, showParked(found));
    });
  },
};

const REPLAY_OPTIONS = {
  dead: option({
    flags: '--dead',
    description: 'try all dead events of the topic again',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...KIT_OPTIONS,
} satisfies Options;

const replay: CommandDeclaration<typeof REPLAY_OPTIONS> = {
  name: 'replay',
  summary: 'try a parked event again now',
  description:
    'Try the first parked event of a key again now. It gets 10 new attempts. Exit code 3 if there is none.\n' +
    'With --dead instead of KEY, try all dead events of the topic again, for example after an outage.\n' +
    'An event without a handler waits for a version of the service that has one.',
  args: [SERVICE, TOPIC, ['[KEY]', KEY[1]]],
  options: REPLAY_OPTIONS,
  examples: [
    ['kvorum kit replay billing orders 42', ''],
    ['kvorum kit replay billing orders --dead', ''],
  ],
  run: async ({ args, values, given }) => {
    const [service = '', topic = '', key] = args;
    if ((key === undefined) !== values.dead) throw new UsageError('give either KEY or --dead');
    if (!values.dead) return await request({ values, given }, 'replay', args);
    const { replayDead } = await import('../../src/kit/tools.ts');
    return await withKit({ values, given }, { service, topic }, async (cells) => {
      const results = await cells.change((client) => replayDead(client, { service, topic }, values.timeout));
      const result = { requested: sumOf(results, 'requested'), replayed: sumOf(results, 'replayed') };
      const rest = result.requested - result.replayed;
      const later = rest === 0 ? '' : `events that are tried later: ${rest}\n`;
      await printAnswer(values, result, `events that are tried again: ${result.replayed}\n${later}`);
      return result.requested === 0 ? EXIT.notFound : EXIT.ok;
    });
  },
};

const DROP_OPTIONS = {
  event: option({
    flags: '--event <name>',
    description: 'delete the events with this name that block their keys',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  ...KIT_OPTIONS,
} satisfies Options;

const drop: CommandDeclaration<typeof DROP_OPTIONS> = {
  name: 'drop',
  summary: 'delete a parked event',
  description:
    'Delete the first parked event of a key, which is then never processed. The next event of the key follows.\n' +
    'With --event instead of KEY, delete all events with this name that block their keys. Do so after you have removed\n' +
    'their handler: all further events with this name are then skipped, until an instance has the handler again.\n' +
    'Exit code 3 if none is parked.',
  args: [SERVICE, TOPIC, ['[KEY]', KEY[1]]],
  options: DROP_OPTIONS,
  examples: [
    ['kvorum kit drop billing orders 42', ''],
    ['kvorum kit drop billing orders --event refunded', ''],
  ],
  run: async ({ args, values, given }) => {
    const [service = '', topic = '', key] = args;
    const { event } = values;
    if ((key === undefined) === (event === undefined)) throw new UsageError('give either KEY or --event');
    if (event === undefined) return await request({ values, given }, 'drop', args);
    const { dropEvents } = await import('../../src/kit/tools.ts');
    return await withKit({ values, given }, { service, topic }, async (cells) => {
      const results = await cells.change((client) => dropEvents(client, { service, topic, event }, values.timeout));
      const result = { requested: sumOf(results, 'requested'), dropped: sumOf(results, 'dropped') };
      const rest = result.requested - result.dropped;
      const later = rest === 0 ? '' : `keys whose events are dropped later: ${rest}\n`;
      await printAnswer(values, result, `keys with dropped events: ${result.dropped}\n${later}`);
      return result.requested === 0 ? EXIT.notFound : EXIT.ok;
    });
  },
};

function sumOf<K extends string>(results: readonly Readonly<Record<K, number>>[], field: K): number {
  return results.reduce((sum, result) => sum + result[field], 0);
}

async function request(
  { values, given }: KitInvocation,
  action: 'replay' | 'drop',
  args: readonly string[],
): Promise<ExitCode> {
  const [service = '', topic = '', key = ''] = args;
  const { requestParked } = await import('../../src/kit/tools.ts');
  return await withKit({ values, given }, { service, topic }, async (cells) => {
    const isDone = await requestParked(await cells.of(service, key), action, { service, topic, key }, values.timeout);
    const done = action === 'replay' ? 'the event is tried again if the service has a handler for it\n' : 'dropped\n';
    const later = `requested: ${printableName(service)} does so as soon as an instance owns the key\n`;
    await printAnswer(values, { done: isDone }, isDone ? done : later);
    return EXIT.ok;
  });
}

const TABLES_OPTIONS = {
  schema: option({
    flags: '--schema <name>',
    description: "the service's option schema, if it has one",
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  ...CONFIG_OPTION,
} satisfies Options;

const tables: CommandDeclaration<typeof TABLES_OPTIONS> = {
  name: 'tables',
  summary: 'print the statements that create the tables of the kit',
  description:
    'Print the SQL statements that create the tables of kvorum/kit, for a migration.\n' +
    'A service creates missing tables itself, if its database user may do so.',
  args: [['<DIALECT>', 'postgres or sqlite']],
  options: TABLES_OPTIONS,
  examples: [['kvorum kit tables postgres | psql shop', '']],
  run: async ({ args: [dialect], values: { schema } }) => {
    if (dialect !== 'postgres' && dialect !== 'sqlite') throw new UsageError('DIALECT must be postgres or sqlite');
    const { kitTableStatements } = await import('../../src/kit/tools.ts');
    const { write } = await import('../output/output.ts');
    await write(
      kitTableStatements(dialect, { schema })
        .map((statement) => `${statement};\n`)
        .join(''),
    );
    return EXIT.ok;
  },
};

export const kit: CommandGroup = {
  name: 'kit',
  summary: 'topics, parked events, runs and settings of services',
  description:
    'Shows the topics and runs of services that use kvorum/kit, and handles events and runs that cannot continue.\n' +
    'An unknown service or topic is exit code 3, and the message names the known ones. A stopped service ' +
    'stays known.\n' +
    '\n' +
    'With --cells or KVORUM_CELLS, the commands work on a set of cells. If KVORUM_ENDPOINTS is set too, ' +
    'choose by a flag.\n' +
    '  topics, subscribers, parked, runs   list all cells; if one is down: the others, and exit code 5\n' +
    '  commands for one run or key         need only the cell of that run or key\n' +
    '  settings, set                       need only cell 0\n' +
    '  all others                          need all cells; if one is down: exit code 5 before any change\n' +
    'With -o json, a list names the cells that are down in missingCells.\n' +
    'Only the lists take the --endpoints of one cell. No transaction spans cells: if a cell fails during a ' +
    'change, the\n' +
    'error names the cells that are done, and you repeat the command. A service that still uses one cell ' +
    'alone is found\n' +
    'there, and its commands also take --endpoints, except for transfer and reset.',
  commands: [
    topics,
    transfer,
    subscribers,
    unsubscribe,
    parked,
    replay,
    drop,
    runs,
    lookUpRun,
    startFlow,
    sendToRun,
    cancel,
    retry,
    settle,
    undo,
    restart,
    continueHeld,
    exportJournals,
    settings,
    set,
    reset,
    tables,
  ],
};
