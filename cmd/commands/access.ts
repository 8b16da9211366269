/** `kvorum access apply | show | token | revoke | check` */
import { KvorumError } from '../../src/errors.ts';
import { checkSecrets, secretsIn } from '../../src/node/platform/secrets.ts';
import type { AccessAnswer } from '../../src/api/access.ts';
import type { NewAccessToken } from '../../src/transport/handshake/access-token.ts';
import type { Request } from '../client.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../connection.ts';
import { EXIT, UsageError, type ExitCode } from '../exit.ts';
import { option, type Options, type Values } from '../options.ts';
import { printable, write, writeJson } from '../output/output.ts';
import { duration, filePath, integer, type Parse } from '../parse.ts';
import { readSecret } from './secret.ts';

type ClientValues = Values<typeof CLIENT_OPTIONS>;

const DAY_MS = 86_400_000;
const MAX_POLICY_BYTES = 512 * 1024;
const PERMISSIONS = ['read', 'write', 'monitor', 'operate', 'admin'] as const;

async function ask<T>(
  values: ClientValues,
  request: Omit<Request, 'body'> & { readonly json?: unknown; readonly ifRevision?: number | undefined },
): Promise<T> {
  const { call, jsonOf } = await import('../client.ts');
  const { json, ifRevision, ...rest } = request;
  const headers: Record<string, string> = {};
  if (json !== undefined) headers['content-type'] = 'application/json';
  if (ifRevision === 0) headers['if-none-match'] = '*';
  else if (ifRevision !== undefined) headers['if-match'] = `"${ifRevision}"`;
  const body = json === undefined ? {} : { body: Buffer.from(JSON.stringify(json), 'utf8') };
  return jsonOf(await call(connectionOf(values), { ...rest, headers, ...body, repeatable: true })) as T;
}

async function show(values: ClientValues, answer: AccessAnswer): Promise<ExitCode> {
  if (values.output === 'json') {
    await writeJson(answer);
    return EXIT.ok;
  }
  const { policy, revision, refusals, oldSecret } = answer;
  if (policy === null) {
    await write('There is no access policy: every caller may do everything.\n');
    return EXIT.ok;
  }
  const lines = [
    JSON.stringify(policy, null, 2),
    '',
    `revision ${revision}; refusals are ${policy.enforce ? 'enforced' : 'only counted'}`,
  ];
  for (const { reason, count } of refusals) lines.push(`${count} times: ${printable(reason)}`);
  for (const { principal, lastUsedMs } of oldSecret)
    lines.push(`token of the old secret: last used by ${principal} at ${new Date(lastUsedMs).toISOString()}`);
  await write(`${lines.join('\n')}\n`);
  return EXIT.ok;
}

const APPLY_OPTIONS = {
  ifRevision: option({
    flags: '--if-revision <n>',
    description: 'only if the policy still has this revision; 0: only if there is none',
    parse: integer(0, Number.MAX_SAFE_INTEGER),
    fallback: undefined,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

const apply: CommandDeclaration<typeof APPLY_OPTIONS> = {
  name: 'apply',
  summary: 'replace the access policy',
  description:
    'Replace the access policy by the JSON in FILE, or on standard input.\n' +
    'While it has "enforce": false, calls that it does not allow are only counted: see `kvorum access show`.',
  args: [['<FILE>', 'JSON file, or - for standard input']],
  options: APPLY_OPTIONS,
  examples: [['kvorum access apply access.json', '']],
  run: async ({ args: [file = '-'], values }) => {
    const { readFile } = await import('node:fs/promises');
    const { parseJsonFile, readStandardInput } = await import('../input.ts');
    let policy: unknown;
    try {
      policy = parseJsonFile(
        file === '-' ? await readStandardInput('the policy', MAX_POLICY_BYTES) : await readFile(file),
      );
    } catch (error) {
      throw new UsageError(`${file}: ${(error as Error).message}`);
    }
    const { ifRevision } = values;
    return await show(values, await ask(values, { method: 'PUT', path: '/v1/access', json: policy, ifRevision }));
  },
};

const showPolicy: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'show',
  summary: 'show the access policy, and what it refuses',
  description: 'Show the access policy, and the calls that it does not allow, as the asked node has counted them.',
  args: [],
  options: CLIENT_OPTIONS,
  examples: [['kvorum access show', '']],
  run: async ({ values }) => await show(values, await ask(values, { method: 'GET', path: '/v1/access' })),
};

const clusterId: Parse<string> = (value) => {
  if (/^[1-9]\d{0,19}$/u.test(value.trim())) return value.trim();
  throw new Error('is no cluster id, which is a number: `kvorum status -o json` shows it as clusterId');
};

const TOKEN_OPTIONS = {
  ttl: option({
    flags: '--ttl <duration>',
    description: 'time until the token expires: 1s to 366d (default: 90d)',
    parse: duration(1000, 366 * DAY_MS),
    fallback: undefined,
    callOnly: true,
  }),
  secretFile: option({
    flags: '--secret-file <file>',
    description: 'make the token here, with the secret of the cluster: works without a leader',
    parse: filePath,
    fallback: undefined,
    callOnly: true,
  }),
  cluster: option({
    flags: '--cluster <id>',
    description: 'with --secret-file: id of the cluster, if no node can be asked for it',
    parse: clusterId,
    fallback: undefined,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

const token: CommandDeclaration<typeof TOKEN_OPTIONS> = {
  name: 'token',
  summary: 'create an access token',
  description:
    'Create a token for a principal of the policy, and print it. Standard error has its id.\n' +
    'With --secret-file the token is made on this machine, without a check that the policy has the principal.',
  args: [['<NAME>', 'principal']],
  options: TOKEN_OPTIONS,
  examples: [
    ['kvorum access token orders --ttl 30d > orders.token', 'for KVORUM_HTTP_TOKEN_FILE of the service'],
    ['kvorum access token root --secret-file /etc/kvorum.secret', 'while the cluster has no leader'],
  ],
  run: async ({ args: [name = ''], values }) => {
    const { ttl, secretFile, cluster } = values;
    if (cluster !== undefined && secretFile === undefined) throw new UsageError('--cluster needs --secret-file');
    const made =
      secretFile === undefined
        ? await ask<NewAccessToken>(values, {
            ...{ method: 'POST', path: '/v1/access/tokens' },
            json: { name, ...(ttl !== undefined && { ttl }) },
          })
        : await makeToken(name, secretFile, values);
    if (values.output === 'json') {
      await writeJson(made);
      return EXIT.ok;
    }
    await write(`${made.token}\n`);
    console.error(`kvorum: token ${made.id} of ${name} expires at ${new Date(made.expiresMs).toISOString()}`);
    return EXIT.ok;
  },
};

/** Makes a token with the secret, as members do. */
async function makeToken(name: string, file: string, values: Values<typeof TOKEN_OPTIONS>): Promise<NewAccessToken> {
  const { DEFAULT_TOKEN_TTL_MS, newAccessToken } = await import('../../src/transport/handshake/access-token.ts');
  const { PRINCIPAL_NAME } = await import('../../src/machine/access/policy.ts');
  if (!PRINCIPAL_NAME.test(name)) throw new UsageError(`${JSON.stringify(name)} is no name of a principal`);
  const text = readSecret(file, {});
  checkSecrets(text);
  const [secret = ''] = [text].flat().flatMap(secretsIn);
  const id = values.cluster ?? (await clusterOf(values));
  const expiresMs = Date.now() + (values.ttl ?? DEFAULT_TOKEN_TTL_MS);
  return newAccessToken(secret, { clusterId: id, name, expiresMs });
}

/** Asks a node for the id of its cluster. It answers without a leader, too. */
async function clusterOf(values: ClientValues): Promise<string> {
  try {
    return (await ask<{ readonly clusterId: string }>(values, { method: 'GET', path: '/v1/cluster' })).clusterId;
  } catch (error) {
    if (!KvorumError.is(error)) throw error;
    const advice = 'the token needs the id of the cluster: pass it as --cluster';
    throw new KvorumError(error.code, `${error.message}; ${advice}`, { cause: error });
  }
}

const revoke: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'revoke',
  summary: 'revoke an access token',
  description:
    'Revoke an access token by its id. When the command has finished, no write with the token happens any more.',
  args: [['<ID>', 'id of the token']],
  options: CLIENT_OPTIONS,
  examples: [['kvorum access revoke 9f86d081884c7d65', '']],
  run: async ({ args: [id = ''], values }) => {
    const path = `/v1/access/tokens/${encodeURIComponent(id)}`;
    const revoked = await ask<{ readonly id: string }>(values, { method: 'DELETE', path });
    if (values.output === 'json') await writeJson(revoked);
    else await write(`revoked ${revoked.id}\n`);
    return EXIT.ok;
  },
};

const check: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'check',
  summary: 'show whether a principal may do something',
  description: 'Show whether the policy allows something to a principal, also while refusals are only counted.',
  args: [
    ['<NAME>', 'principal'],
    ['<PERMISSION>', 'read, write, or a role', PERMISSIONS],
    ['[KEY]', 'key or name, for read and write'],
  ],
  options: CLIENT_OPTIONS,
  examples: [['kvorum access check orders write orders/7', '']],
  run: async ({ args: [name = '', given = '', key], values }) => {
    const permission = PERMISSIONS.find((one) => one === given);
    if (permission === undefined) throw new UsageError(`PERMISSION must be one of ${PERMISSIONS.join(', ')}`);
    const isKey = permission === 'read' || permission === 'write';
    if (isKey !== (key !== undefined)) throw new UsageError(`${permission} ${isKey ? 'needs a key' : 'takes no key'}`);
    const { policy } = await ask<AccessAnswer>(values, { method: 'GET', path: '/v1/access' });
    const { AccessRules } = await import('../../src/machine/access/policy.ts');
    const { needName } = await import('../../src/machine/access/needs.ts');
    const need = isKey ? needName(permission, key ?? '') : { role: permission };
    const rules = policy === null ? null : new AccessRules({ policy, revoked: {} });
    const principal = { name, tokenId: null };
    if (rules !== null && rules.missing(principal, [need]) !== null) {
      throw new KvorumError('ERR_FORBIDDEN', rules.explain(principal, need));
    }
    if (values.output === 'json') await writeJson({ allowed: true });
    else await write('allowed\n');
    return EXIT.ok;
  },
};

export const access: CommandGroup = {
  name: 'access',
  summary: 'access policy: who may do what, and access tokens',
  description: 'The access policy says which principal may do what. Without a policy every caller may do everything.',
  commands: [apply, showPolicy, token, revoke, check],
};
