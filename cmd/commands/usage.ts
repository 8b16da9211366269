/** `kvorum usage keys [PREFIX]` and `kvorum usage requests` */
import type { ClusterStats } from '../../src/api/inspect.ts';
import type { ClusterInfo } from '../../src/api/kvorum-node.ts';
import { DEFAULT_USAGE_ROWS, MAX_PAGE } from '../../src/api/limits.ts';
import { sumRequests } from '../../src/api/request-rates.ts';
import type { KeyUsage, PrefixUsage, Usage } from '../../src/kv/usage.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf, KEY_ENCODING_OPTION } from '../requests/connection.ts';
import { EXIT } from '../exit.ts';
import { option, type Options } from '../parsing/options.ts';
import { printableKey, printAnswer, table } from '../output/output.ts';
import { integer, showMeasuredBytes, text } from '../parsing/parse.ts';

interface JsonUsage extends KeyUsage {
  readonly largest: readonly (PrefixUsage & { readonly keyEncoding?: 'base64url' })[];
}

const KEYS_OPTIONS = {
  delimiter: option({
    flags: '--delimiter <text>',
    description: 'text that ends the name of a folder',
    parse: text,
    fallback: undefined,
    shown: '/',
    callOnly: true,
  }),
  limit: option({
    flags: '--limit <n>',
    description: `maximum number of folders and keys to show (default: ${DEFAULT_USAGE_ROWS})`,
    parse: integer(1, MAX_PAGE),
    fallback: DEFAULT_USAGE_ROWS,
    callOnly: true,
  }),
  ...KEY_ENCODING_OPTION,
  ...CLIENT_OPTIONS,
} satisfies Options;

const keys: CommandDeclaration<typeof KEYS_OPTIONS> = {
  name: 'keys',
  summary: 'show which prefixes fill the store',
  description:
    'Show the largest folders and keys directly below PREFIX, with the bytes that count towards the quota.\n' +
    'HISTORY is the size of their older versions and deletions. One node answers, also without a majority.',
  args: [['[PREFIX]', 'only keys that begin with this; you must be allowed to read them']],
  options: KEYS_OPTIONS,
  examples: [
    ['kvorum usage keys', 'the largest top-level folders'],
    ['kvorum usage keys orders/', 'one level deeper'],
    ['kvorum usage keys --delimiter :', 'for keys such as session:42'],
  ],
  run: async ({ args: [prefix = ''], values }) => {
    const { callJson } = await import('../requests/client.ts');
    const { encodePrefix } = await import('../parsing/keys.ts');
    const { delimiter, limit, keyEncoding } = values;
    const query = { ...(prefix === '' ? { keyEncoding } : encodePrefix(prefix, keyEncoding)), delimiter, limit };
    const request = { method: 'GET', path: '/v1/usage', query: { ...query, consistency: 'stale' } } as const;
    const usage = (await callJson(connectionOf(values), request)) as JsonUsage;
    await printAnswer(values, usage, showKeys(usage));
    if (usage.omitted > 0) console.error(`${usage.omitted} smaller prefixes are not listed: see --limit`);
    return EXIT.ok;
  },
};

function showKeys({ largest, omitted, ...total }: JsonUsage): string {
  const row = (name: string, { keys: count, bytes, historyBytes }: Usage): string[] => [
    name,
    String(count),
    showMeasuredBytes(bytes),
    showMeasuredBytes(historyBytes),
  ];
  const rest = (field: keyof Usage): number => largest.reduce((left, each) => left - each[field], total[field]);
  const others = { keys: rest('keys'), bytes: rest('bytes'), historyBytes: rest('historyBytes') };
  return table(
    ['PREFIX', 'KEYS', 'BYTES', 'HISTORY'],
    [
      ...largest.map((each) => row(printableKey({ ...each, key: each.prefix }), each)),
      ...(omitted > 0 ? [row(`(${omitted} more)`, others)] : []),
      row('(total)', total),
    ],
  );
}

const requests: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'requests',
  summary: 'show which principals load the cluster',
  description:
    'Show the requests per second of each principal in the last 10 to 20 seconds, in total and at each member.\n' +
    'Members count them while the cluster has an access policy. Needs the role monitor.',
  args: [],
  options: CLIENT_OPTIONS,
  examples: [['kvorum usage requests', '']],
  run: async ({ values }) => {
    const { callJson } = await import('../requests/client.ts');
    const get = (path: string, query = {}): Promise<unknown> =>
      callJson(connectionOf(values), { method: 'GET', path, query });
    const { members } = (await get('/v1/cluster')) as ClusterInfo;
    const sum = sumRequests(members, ((await get('/v1/stats', { latest: true })) as ClusterStats).members);
    const { principals, missing } = sum;
    const reporting = [...new Set(principals.flatMap(({ byMember }) => Object.keys(byMember)))].toSorted();
    const rows = principals.map(({ principal, rate, byMember }) => {
      const rates = new Map(Object.entries(byMember));
      return [principal, rate.toFixed(1), ...reporting.map((name) => rates.get(name)?.toFixed(1) ?? '-')];
    });
    const shown =
      rows.length === 0
        ? 'no requests were counted: members count them while the cluster has an access policy\n'
        : table(['PRINCIPAL', 'REQUESTS/S', ...reporting], rows);
    const note = missing.length === 0 ? '' : `not counted: ${missing.join(', ')} (no answer)\n`;
    await printAnswer(values, sum, shown + note);
    return EXIT.ok;
  },
};

export const usage: CommandGroup = {
  name: 'usage',
  summary: 'show who fills or loads the store',
  description: 'Show keys and bytes by prefix, or requests by principal.',
  commands: [keys, requests],
};
