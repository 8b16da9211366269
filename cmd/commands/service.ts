/** `kvorum service register | list | watch | deregister` */
import { MAX_WEIGHT } from '../../src/api/limits.ts';
import type { Registration, ServiceInstance, ServiceSummary } from '../../src/client/index.ts';
import { CHECK_OPTIONS, checkOf } from '../parsing/check-options.ts';
import { withClient } from '../requests/cluster-client.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { EXIT, UsageError, type ExitCode } from '../exit.ts';
import { COMMAND_OPTIONS, hold, HOLDING_OPTIONS, type Held } from '../hold/hold-while.ts';
import { printableName } from '../output/lock-output.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { printable, table, printAnswer } from '../output/output.ts';
import { allPages } from '../output/pages.ts';
import { duration, flag, integer, json, text } from '../parsing/parse.ts';
import { Signals } from '../process/signals.ts';

/** Answer of `GET /v1/services/{name}`. */
interface JsonService {
  readonly name: string;
  readonly revision: number;
  readonly instances: readonly Omit<ServiceInstance, 'name'>[];
}

const NAME: readonly [string, string] = ['<NAME>', 'name of the service: any text'];

const REGISTER_OPTIONS = {
  address: option({
    flags: '--address <address>',
    description: 'address of the instance: HOST:PORT, or a URL',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  instance: option({
    flags: '--instance <id>',
    description: 'id of the instance; replaces the one that is registered under this id (default: a new id)',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  serviceVersion: option({
    flags: '--service-version <text>',
    description: 'version of the program',
    parse: text,
    fallback: undefined,
    callOnly: true,
  }),
  weight: option({
    flags: '--weight <n>',
    description: 'share of the requests, relative to the other instances: 1 to 1000',
    parse: integer(1, MAX_WEIGHT),
    fallback: 1,
    shown: '1',
    callOnly: true,
  }),
  metadata: option({
    flags: '--metadata <json>',
    description: 'further properties of the instance: a JSON object',
    parse: json,
    fallback: undefined,
    callOnly: true,
  }),
  ...CHECK_OPTIONS,
  checkFailures: option({
    flags: '--check-failures <n>',
    description: 'number of failures in a row that make the instance critical',
    parse: integer(1, 1000),
    fallback: 3,
    shown: '3',
    callOnly: true,
  }),
  drainDelay: option({
    flags: '--drain-delay <duration>',
    description: 'at SIGTERM, time in which callers learn that the instance drains, before the command gets the signal',
    parse: duration(0, 3_600_000),
    fallback: 1000,
    shown: '1s',
    callOnly: true,
  }),
  ttl: HOLDING_OPTIONS.ttl,
  ...COMMAND_OPTIONS,
  ...CLIENT_OPTIONS,
} satisfies Options;

const register: CommandDeclaration<typeof REGISTER_OPTIONS> = {
  name: 'register',
  summary: 'run a command, and register its service meanwhile',
  description:
    'Register an instance of a service while a command runs.\n' +
    'The command gets the name in KVORUM_SERVICE, the id in KVORUM_INSTANCE, the address in KVORUM_ADDRESS, the lease in KVORUM_LEASE. ' +
    'With a health check, the instance is critical until the first check succeeds. ' +
    'Without a command: stay registered until Ctrl-C, and print the id.\n' +
    "Exit code: the command's own (128+n if signal n ended it); " +
    '70 if another process registered under the same id and the command was stopped.',
  args: [NAME],
  options: REGISTER_OPTIONS,
  examples: [
    ['kvorum service register payments --address 10.0.0.7:8080 --check-http /healthz -- ./payments', ''],
    ['kvorum service register payments --address 10.0.0.7:8080 --instance shop-1', 'until Ctrl-C'],
  ],
  notes:
    'SIGINT and SIGQUIT drain the instance as SIGTERM does. But Ctrl-C on a terminal reaches the command at once,\n' +
    "and so does systemd's signal without KillMode=mixed. Other signals are passed on, as by `kvorum lock`.",
  takesCommand: true,
  endsAtOnce: true,
  run: async ({ args: [name = ''], values, command }) => {
    const { checkName } = await import('../parsing/keys.ts');
    checkName(name);
    const { address, instance, serviceVersion, weight, metadata, ttl } = values;
    if (address === undefined) throw new UsageError('--address is missing: the address of the instance');
    if (instance !== undefined) checkName(instance);
    const probe = checkOf(values);
    const check = probe && { ...probe, failures: values.checkFailures };
    const given: { instance?: string } = instance === undefined ? {} : { instance };
    return await withClient(values, (client) =>
      hold({
        what: `service ${printableName(name)}`,
        command,
        environment: { KVORUM_SERVICE: name, KVORUM_ADDRESS: address },
        killAfterMs: values.killAfter,
        releaseMs: values.timeout,
        json: values.output === 'json',
        again: false,
        describe: (held) => describe(held as HeldService),
        acquire: async (signal) =>
          new HeldService(
            await client.services.register(name, {
              address,
              weight,
              ttl,
              signal,
              ...given,
              ...(serviceVersion !== undefined && { version: serviceVersion }),
              // The client reports metadata that is not an object.
              ...(metadata !== undefined && { metadata: metadata as Record<string, unknown> }),
              ...(check !== undefined && { check }),
            }),
            values.drainDelay,
          ),
      }),
    );
  },
};

/** Adapts a registration to `hold`. */
class HeldService implements Held {
  readonly token = null;
  readonly registration: Registration;
  readonly #drainDelayMs: number;

  constructor(registration: Registration, drainDelayMs: number) {
    this.registration = registration;
    this.#drainDelayMs = drainDelayMs;
  }

  get name(): string {
    return this.registration.name;
  }

  get lease(): string {
    return this.registration.lease;
  }

  get environment(): Readonly<Record<string, string>> {
    return { KVORUM_INSTANCE: this.registration.instance };
  }

  get signal(): AbortSignal {
    return this.registration.signal;
  }

  guard(): void {
    this.registration.guard();
  }

  /** Infinite, because a registration renews itself after its lease was lost. */
  remaining(): number {
    return this.signal.aborted ? 0 : Infinity;
  }

  drain(): Promise<void> {
    return this.registration.drain(this.#drainDelayMs);
  }

  close(): Promise<void> {
    return this.registration.close();
  }
}

function describe({ registration }: HeldService): { json: object; line: string; words: string } {
  const { name, instance, lease } = registration;
  return {
    json: { name, instance, lease },
    line: instance,
    words: `registered as ${printableName(instance)}, lease ${lease}; Ctrl-C deregisters it`,
  };
}

const LOOK_OPTIONS = {
  passing: option({
    flags: '--passing',
    description: 'only instances that are passing',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

const list: CommandDeclaration<typeof LOOK_OPTIONS> = {
  name: 'list',
  summary: 'show services, or the instances of one',
  description:
    'Show all services with the number of their instances, or the instances of one service: exit code 3 if it has none.',
  args: [['[NAME]', 'name of a service']],
  options: LOOK_OPTIONS,
  examples: [
    ['kvorum service list', ''],
    ['kvorum service list payments --passing', ''],
  ],
  run: async ({ args: [name], values, given }) => {
    if (name === undefined) {
      if (given.has('passing')) throw new UsageError('--passing needs the NAME of a service');
      return await listAll(values);
    }
    const { callJson } = await import('../requests/client.ts');
    const { encodeName } = await import('../parsing/keys.ts');
    const query = { passing: values.passing };
    const request = { method: 'GET', path: `/v1/services/${encodeName(name)}`, query } as const;
    const found = (await callJson(connectionOf(values), request)) as JsonService;
    await printAnswer(values, found, showInstances(found));
    return found.instances.length === 0 ? EXIT.notFound : EXIT.ok;
  },
};

async function listAll(values: Values<typeof LOOK_OPTIONS>): Promise<ExitCode> {
  const services = await allPages<ServiceSummary>(connectionOf(values), '/v1/services', 'services');
  const shown = table(
    ['NAME', 'INSTANCES', 'PASSING'],
    services.map(({ name, instances, passing }) => [printable(name), String(instances), String(passing)]),
  );
  await printAnswer(values, { services }, shown);
  return EXIT.ok;
}

function showInstances({ name, instances }: JsonService): string {
  if (instances.length === 0) return `service ${printableName(name)} has no instance\n`;
  return table(
    ['INSTANCE', 'ADDRESS', 'STATUS', 'WEIGHT', 'VERSION', 'LEASE', 'NOTE'],
    instances.map(({ instance, address, status, weight, version, lease, note }) => [
      printable(instance),
      printable(address),
      status,
      String(weight),
      version === null ? '-' : printable(version),
      lease ?? '-',
      note === null ? '' : printable(note),
    ]),
  );
}

const watch: CommandDeclaration<typeof LOOK_OPTIONS> = {
  name: 'watch',
  summary: 'show the instances of a service whenever they change',
  description: 'Show the instances of a service, and again whenever they change, until Ctrl-C.',
  args: [NAME],
  options: LOOK_OPTIONS,
  examples: [
    ['kvorum service watch payments', ''],
    ['kvorum service watch payments --passing -o json', 'one line per change'],
  ],
  endsAtOnce: true,
  run: async ({ args: [name = ''], values }) => {
    const { checkName } = await import('../parsing/keys.ts');
    checkName(name);
    const ended = new AbortController();
    const signals = new Signals();
    signals.setHandler(() => ended.abort());
    return await withClient(values, async (client) => {
      const { passing } = values;
      for await (const view of client.services.watch(name, { signal: ended.signal, passing })) {
        await printAnswer(values, view, `${showInstances(view)}\n`);
      }
      return EXIT.ok;
    });
  },
};

const deregister: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'deregister',
  summary: 'remove an instance, whichever process registered it',
  description:
    'Remove an instance from its service, whichever process registered it. Exit code 3 if it does not exist.\n' +
    'If the process still runs, it notices this within its --ttl and does not register again.',
  args: [NAME, ['<INSTANCE>', 'id of the instance']],
  options: CLIENT_OPTIONS,
  examples: [['kvorum service deregister payments shop-1', '']],
  run: async ({ args: [name = '', instance = ''], values }) => {
    const { callJson } = await import('../requests/client.ts');
    const { encodeName } = await import('../parsing/keys.ts');
    const request = {
      method: 'DELETE',
      path: `/v1/services/${encodeName(name)}/${encodeName(instance)}`,
    } as const;
    const result = (await callJson(connectionOf(values), request)) as { readonly deregistered: boolean };
    await printAnswer(values, result, result.deregistered ? 'deregistered\n' : 'no such instance\n');
    return result.deregistered ? EXIT.ok : EXIT.notFound;
  },
};

export const service: CommandGroup = {
  name: 'service',
  summary: 'service registry: register, list, watch, deregister',
  description: 'An instance of a service is registered as long as its process runs, with its address and its health.',
  commands: [register, list, watch, deregister],
};
