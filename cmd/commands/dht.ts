/** `kvorum dht get | put | providers | lookup` */
import { MAX_PATHS, MAX_RECORD_TTL_MS, MIN_TTL_MS } from '../../src/api/limits.ts';
import type { Answer, Connection, Request } from '../requests/client.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { costOf, tableOfPeers, tableOfSteps, type Search } from '../output/dht-output.ts';
import { EXIT, UsageError } from '../exit.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { duration, filePath, flag, integer, nodeId } from '../parsing/parse.ts';

const SEARCH_OPTIONS = {
  trace: option({
    flags: '--trace',
    description: 'show each request on standard error',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  paths: option({
    flags: '--paths <n>',
    description:
      'number of disjoint paths, 1 to 8: more paths cost more requests and tolerate more lying peers (default: 1)',
    parse: integer(1, MAX_PATHS),
    fallback: undefined,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

type SearchValues = Values<typeof SEARCH_OPTIONS>;

interface JsonRecord {
  readonly value: string;
  readonly encoding: 'utf8' | 'base64';
  readonly notAfterMs: number;
  readonly node: string;
}

const KEY: readonly [string, string] = ['<KEY>', 'any text'];
const HINT =
  'The DHT needs neither a leader nor a majority, so its results are hints. `kvorum get` reads another store.';

const get: CommandDeclaration<typeof SEARCH_OPTIONS> = {
  name: 'get',
  summary: 'read the newest value under a key',
  description: `Show the newest value under a key of the DHT, byte for byte. Exit code 3 if there is none.\n${HINT}`,
  args: [KEY],
  options: SEARCH_OPTIONS,
  examples: [
    ['kvorum dht get greeting', 'the value'],
    ['kvorum dht get greeting --trace', 'with the steps of the search'],
    ['kvorum dht get greeting --paths 4 -o json', 'despite lying peers; with signer and expiry'],
  ],
  notes:
    '--trace shows the requests in the order in which they ended:\n' +
    '  PATH, PEER, KEY           the disjoint path, the node that was asked, and the beginning of its position\n' +
    '  DISTANCE                  highest bit in which this position differs from the key\n' +
    '  ASKED, OUTCOME, MS        the request, its result, and the time that it took\n' +
    '  CONTACTS, FRESH, RECORDS  peers in the answer, how many of them were new, and records',
  run: async ({ args: [key = ''], values }) => {
    const found = (await search(values, { method: 'GET', path: `/v1/dht/values/${await encoded(key)}` })) as JsonRecord;
    const { write, writeJson } = await import('../output/output.ts');
    if (values.output === 'json') {
      await writeJson(found);
    } else {
      await write(Buffer.from(found.value, found.encoding));
      if (process.stdout.isTTY) await write('\n');
    }
    return EXIT.ok;
  },
};

const PUT_OPTIONS = {
  file: option({
    flags: '-f, --file <file>',
    description: 'take the value from a file, byte for byte',
    parse: filePath,
    fallback: undefined,
    callOnly: true,
  }),
  ttl: option({
    flags: '--ttl <duration>',
    description: 'time until the value expires, 1s to 48h; it is not renewed automatically (default: 24h)',
    parse: duration(MIN_TTL_MS, MAX_RECORD_TTL_MS),
    fallback: undefined,
    callOnly: true,
  }),
  ...SEARCH_OPTIONS,
} satisfies Options;

const put: CommandDeclaration<typeof PUT_OPTIONS> = {
  name: 'put',
  summary: 'put a value under a key',
  description:
    'Put a value of up to 4,096 bytes into the DHT. It replaces the present value.\n' +
    'Without VALUE, or with -, the value is read from standard input, byte for byte.\n' +
    HINT,
  args: [KEY, ['[VALUE]', 'the value, or - for standard input']],
  options: PUT_OPTIONS,
  examples: [
    ['kvorum dht put greeting hello', ''],
    ['kvorum dht put build/latest --file build.json --ttl 1h', 'expires in an hour unless it is put again'],
  ],
  run: async ({ args: [key = '', value], values }) => {
    if (value !== undefined && values.file !== undefined) throw new UsageError('give VALUE or --file, not both');
    const path = `/v1/dht/values/${await encoded(key)}`;
    const { readValue } = await import('./put.ts');
    const body = await readValue(value, values.file);
    const ttl = values.ttl === undefined ? undefined : `${values.ttl}ms`;
    const stored = (await search(values, { method: 'PUT', path, body, repeatable: true }, { ttl })) as Search & {
      readonly stored: number;
      readonly refused: Readonly<Record<string, number>>;
    };
    const { write, writeJson } = await import('../output/output.ts');
    if (values.output === 'json') {
      await writeJson(stored);
    } else {
      const refused = Object.entries(stored.refused).map(([reason, count]) => `, refused by ${count}: ${reason}`);
      await write(`stored on ${stored.stored} ${stored.stored === 1 ? 'node' : 'nodes'}${refused.join('')}\n`);
    }
    return EXIT.ok;
  },
};

const providers: CommandDeclaration<typeof SEARCH_OPTIONS> = {
  name: 'providers',
  summary: 'find the providers of a group or service',
  description: `Show the providers of group/1 (nodes with a replica) or service/NAME (hosts of instances). Exit code 3 if there are none.\n${HINT}`,
  args: [['<NAME>', 'group/1, or service/ and the name of a service']],
  options: SEARCH_OPTIONS,
  examples: [
    ['kvorum dht providers group/1', 'nodes that have the data'],
    ['kvorum dht providers service/payments', ''],
  ],
  run: async ({ args: [name = ''], values }) => {
    const path = `/v1/dht/providers/${await encoded(name)}`;
    const found = (await search(values, { method: 'GET', path })) as Search & {
      readonly providers: readonly JsonRecord[];
    };
    const { printable, table, write, writeJson } = await import('../output/output.ts');
    if (values.output === 'json') {
      await writeJson(found);
    } else {
      const rows = found.providers.map(({ node, notAfterMs, value, encoding }) => [
        node,
        new Date(notAfterMs).toISOString(),
        encoding === 'utf8' ? printable(value) : `(${Buffer.from(value, 'base64').length} bytes)`,
      ]);
      await write(`${table(['NODE', 'KEPT UNTIL', 'VALUE'], rows)}${costOf(found)}\n`);
    }
    return EXIT.ok;
  },
};

const LOOKUP_OPTIONS = {
  node: option({
    flags: '--node <id>',
    description: 'instead of KEY: find the node with this id (`kvorum member list` shows ids)',
    parse: nodeId,
    fallback: undefined,
    callOnly: true,
  }),
  ...SEARCH_OPTIONS,
} satisfies Options;

const lookup: CommandDeclaration<typeof LOOKUP_OPTIONS> = {
  name: 'lookup',
  summary: 'find the nodes closest to a key, or the addresses of a node',
  description:
    'Show the nodes closest to a key, the closest first. They store the values under it.\n' +
    'With --node: show the addresses of a node, even if it has moved. Exit code 3 if it is not found.\n' +
    HINT,
  args: [['[KEY]', 'any text']],
  options: LOOKUP_OPTIONS,
  examples: [
    ['kvorum dht lookup greeting --trace', 'step by step'],
    ['kvorum dht lookup --node 8035023444031585763', ''],
  ],
  run: async ({ args: [key], values }) => {
    if ((key === undefined) === (values.node === undefined)) throw new UsageError('give a KEY, or --node');
    const path =
      values.node === undefined ? `/v1/dht/lookup/${await encoded(key ?? '')}` : `/v1/dht/nodes/${values.node}`;
    const found = (await search(values, { method: 'GET', path })) as Search & {
      readonly node?: {
        readonly id: string;
        readonly name: string;
        readonly role: string;
        readonly addresses: readonly string[];
        readonly http: string | null;
      };
    };
    const { printable, table, write, writeJson } = await import('../output/output.ts');
    if (values.output === 'json') {
      await writeJson(found);
    } else if (found.node === undefined) {
      await write(`${tableOfPeers(found.closest)}${costOf(found)}\n`);
    } else {
      const { id, name, role, addresses, http } = found.node;
      const row = [name, id, role, addresses.join(',') || '-', http ?? '-'].map(printable);
      await write(`${table(['NAME', 'ID', 'ROLE', 'ADDRESS', 'HTTP'], [row])}${costOf(found)}\n`);
    }
    return EXIT.ok;
  },
};

export const dht: CommandGroup = {
  name: 'dht',
  summary: 'the distributed hash table: get, put, providers, lookup',
  description:
    'The distributed hash table of the cluster: short-lived values, providers, and the addresses of nodes that have moved.',
  commands: [get, put, providers, lookup],
};

async function encoded(name: string): Promise<string> {
  const { encodeName } = await import('../parsing/keys.ts');
  return encodeName(name);
}

/** Sends a search and shows its steps with `--trace`, even if it has found nothing. */
async function search(
  values: SearchValues,
  request: Pick<Request, 'method' | 'path' | 'body' | 'repeatable'>,
  query: Request['query'] = {},
): Promise<unknown> {
  const connection: Connection = connectionOf(values);
  const { call, jsonOf } = await import('../requests/client.ts');
  const traced = values.trace && values.output !== 'json';
  let answer: Answer;
  try {
    answer = await call(connection, {
      ...request,
      query: { ...query, paths: values.paths, trace: values.trace ? true : undefined },
    });
  } catch (error) {
    const { KvorumError } = await import('../../src/errors.ts');
    if (traced && KvorumError.is(error, 'ERR_NOT_FOUND')) printSteps(error.details['search'] as Search | undefined);
    throw error;
  }
  const found = jsonOf(answer);
  if (traced) printSteps(found as Search);
  return found;
}

function printSteps(found: Search | undefined): void {
  if (found?.steps !== undefined) console.error(`${tableOfSteps(found.steps)}${costOf(found)}\n`);
}
