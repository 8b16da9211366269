/** `kvorum access apply | show | token | revoke | check` */
import { KvorumError } from '../../src/errors.ts';
import type { AccessAnswer } from '../../src/api/access.ts';
import { MAX_POLICY_BYTES } from '../../src/api/limits.ts';
import type { NewAccessToken } from '../../src/transport/handshake/access-token.ts';
import type { Connection, Request } from '../requests/client.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf } from '../requests/connection.ts';
import { EXIT, UsageError, type ExitCode } from '../exit.ts';
import { readStandardInput } from '../parsing/input.ts';
import { parseJsonFile } from '../parsing/json-reader.ts';
import { option, type Options, type Values } from '../parsing/options.ts';
import { printable, write, writeJson } from '../output/output.ts';
import { duration, filePath, integer, type Parse } from '../parsing/parse.ts';
import type { TokenIssuer } from '../access/token-issuer.ts';

type ClientValues = Values<typeof CLIENT_OPTIONS>;

const DAY_MS = 86_400_000;
const PERMISSIONS = ['read', 'write', 'monitor', 'operate', 'admin'] as const;

async function ask<T>(
  connection: Connection,
  request: Omit<Request, 'body'> & { readonly json?: unknown; readonly ifRevision?: number | undefined },
): Promise<T> {
  const { call, jsonOf } = await import('../requests/client.ts');
  const { json, ifRevision, ...rest } = request;
  const headers: Record<string, string> = {};
  if (json !== undefined) headers['content-type'] = 'application/json';
  if (ifRevision === 0) headers['if-none-match'] = '*';
  else if (ifRevision !== undefined) headers['if-match'] = `"${ifRevision}"`;
  const body = json === undefined ? {} : { body: Buffer.from(JSON.stringify(json), 'utf8') };
  return jsonOf(await call(connection, { ...rest, headers, ...body, repeatable: true })) as T;
}

async function warnOfAnonymous({ policy }: AccessAnswer): Promise<void> {
  const { isOpenToAnonymous } = await import('../../src/machine/access/anonymous.ts');
  // The text of `show` says so for an open policy.
  if (policy === null || policy.open === true || !isOpenToAnonymous(policy)) return;
  console.error(
    'kvorum: warning: at nodes without an HTTP token, callers without a token may write all keys or remove ' +
      'members: remove the principal `anonymous`, or limit it to some prefixes',
  );
}

async function show(values: ClientValues, answer: AccessAnswer): Promise<ExitCode> {
  await warnOfAnonymous(answer);
  if (values.output === 'json') {
    await writeJson(answer);
    return EXIT.ok;
  }
  const { policy, revision, refusals, oldSecret } = answer;
  if (policy === null) {
    await write('There is no access policy: every caller may do everything.\n');
    return EXIT.ok;
  }
  const effect =
    policy.open === true
      ? 'the policy is open: every caller may do everything, and change the policy'
      : `refusals are ${policy.enforce ? 'enforced' : 'only counted'}`;
  const lines = [JSON.stringify(policy, null, 2), '', `revision ${revision}; ${effect}`];
  for (const { reason, count } of refusals)
    lines.push(`${count === 1 ? 'once' : `${count} times`}: ${printable(reason)}`);
  for (const { principal, lastUsedMs } of oldSecret)
    lines.push(`token of the old secret: last used by ${principal} at ${new Date(lastUsedMs).toISOString()}`);
  await write(`${lines.join('\n')}\n`);
  return EXIT.ok;
}

const clusterId: Parse<string> = (value) => {
  if (/^[1-9]\d{0,19}$/u.test(value.trim())) return value.trim();
  throw new Error(
    'is no cluster id, which is a number: `kvorum status -o json` shows it as lineId, or else as clusterId',
  );
};

/** Options of a command that can use the cluster secret. */
function secretOptions(description: string) {
  return {
    secretFile: option({
      flags: '--secret-file <file>',
      description,
      parse: filePath,
      fallback: undefined,
      callOnly: true,
    }),
    cluster: option({
      flags: '--cluster <id>',
      description:
        'with --secret-file: id of the cluster, if no node can be asked for it; after a scale to zero, its lineId',
      parse: clusterId,
      fallback: undefined,
      callOnly: true,
    }),
  } satisfies Options;
}

/** Returns null without `--secret-file`. */
async function issuerOf(values: ClientValues & Values<ReturnType<typeof secretOptions>>): Promise<TokenIssuer | null> {
  const { secretFile, cluster } = values;
  if (secretFile === undefined) {
    if (cluster !== undefined) throw new UsageError('--cluster needs --secret-file');
    return null;
  }
  const { TokenIssuer } = await import('../access/token-issuer.ts');
  return await TokenIssuer.open(secretFile, cluster ?? values);
}

const APPLY_OPTIONS = {
  ifRevision: option({
    flags: '--if-revision <n>',
    description: 'only if the policy still has this revision; 0: only if there is none',
    parse: integer(0, Number.MAX_SAFE_INTEGER),
    fallback: undefined,
    callOnly: true,
  }),
  ...secretOptions('act as an admin of the policy, with the secret of the cluster in place of a token'),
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
  examples: [
    ['kvorum access apply access.json', 'with the token of an admin, or the HTTP token'],
    ['kvorum access apply access.json --secret-file /etc/kvorum.secret', 'without a token'],
  ],
  run: async ({ args: [file = '-'], values }) => {
    const { readFile } = await import('node:fs/promises');
    let policy: unknown;
    try {
      policy = parseJsonFile(
        file === '-' ? await readStandardInput('the policy', MAX_POLICY_BYTES) : await readFile(file),
      );
    } catch (error) {
      throw new UsageError(`${file === '-' ? 'standard input' : file}: ${(error as Error).message}`);
    }
    const request = { method: 'PUT', path: '/v1/access', json: policy, ifRevision: values.ifRevision } as const;
    const issuer = await issuerOf(values);
    const connection = connectionOf(issuer === null ? values : { ...values, httpTokenFile: undefined });
    const send = (token: string | undefined): Promise<AccessAnswer> => ask({ ...connection, token }, request);
    return await show(values, await (issuer === null ? send(connection.token) : issuer.asAdmin(policy, send)));
  },
};

const showPolicy: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'show',
  summary: 'show the access policy, and what it refuses',
  description:
    'Show the access policy, and the calls that it does not allow, as all members have counted them.\n' +
    'While the secret is changed, also show the last uses of tokens that the old secret has signed.',
  args: [],
  options: CLIENT_OPTIONS,
  examples: [['kvorum access show', '']],
  run: async ({ values }) => {
    const { surveyAccess } = await import('../access/access-survey.ts');
    const answer = await surveyAccess(connectionOf(values));
    const code = await show(values, answer);
    if (answer.notReached.length > 0 && answer.policy !== null && values.output === 'text') {
      const names = answer.notReached.map(printable).join(', ');
      await write(`not reached, so the calls there are missing: ${names}; name all members in --endpoints\n`);
    }
    return code;
  },
};

const TOKEN_OPTIONS = {
  ttl: option({
    flags: '--ttl <duration>',
    description: 'time until the token expires: 1s to 366d (default: 90d)',
    parse: duration(1000, 366 * DAY_MS),
    fallback: undefined,
    callOnly: true,
  }),
  ...secretOptions('make the token here, with the secret of the cluster: works without a leader'),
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
  offlineOption: 'cluster',
  examples: [
    ['kvorum access token orders --ttl 30d > orders.token', 'for KVORUM_HTTP_TOKEN_FILE of the service'],
    ['kvorum access token root --secret-file /etc/kvorum.secret', 'while the cluster has no leader'],
  ],
  run: async ({ args: [name = ''], values }) => {
    const { ttl } = values;
    const issuer = await issuerOf(values);
    const made =
      issuer === null
        ? await ask<NewAccessToken>(connectionOf(values), {
            method: 'POST',
            path: '/v1/access/tokens',
            json: { name, ...(ttl !== undefined && { ttl }) },
          })
        : issuer.issue(name, ttl);
    if (values.output === 'json') {
      await writeJson(made);
      return EXIT.ok;
    }
    await write(`${made.token}\n`);
    console.error(`kvorum: token ${made.id} of ${name} expires at ${new Date(made.expiresMs).toISOString()}`);
    return EXIT.ok;
  },
};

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
    const revoked = await ask<{ readonly id: string }>(connectionOf(values), { method: 'DELETE', path });
    if (values.output === 'json') await writeJson(revoked);
    else await write(`revoked ${revoked.id}\n`);
    return EXIT.ok;
  },
};

const check: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'check',
  summary: 'show whether a principal may do something',
  description:
    'Show whether the policy allows something to a principal, even while refusals are only counted. Exit code 1 if not.',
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
    const { policy } = await ask<AccessAnswer>(connectionOf(values), { method: 'GET', path: '/v1/access' });
    const { AccessRules } = await import('../../src/machine/access/policy.ts');
    const { blind, needName } = await import('../../src/machine/access/needs.ts');
    const need = isKey ? blind(needName(permission, key ?? '')) : { role: permission };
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
