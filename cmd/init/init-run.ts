/** One run of `kvorum init`: updates all files of a cluster's folder, and says what is next. */
import { readFileSync } from 'node:fs';
import { findPackageJSON } from 'node:module';
import path from 'node:path';

import { parsePolicy } from '../../src/machine/access/policy.ts';
import { UsageError } from '../exit.ts';
import { envFileText, parseEnvFile, type EnvFile } from '../parsing/env-file.ts';
import { parseJsonText } from '../parsing/json-reader.ts';
import { ClusterFolder, FILES } from './cluster-folder.ts';
import { stageCertificates, type Step } from './folder-certificates.ts';
import { stageAdminToken, stageSecrets } from './folder-secrets.ts';
import { parseMembers, peerAddressOf } from './member-addresses.ts';
import { parseKeys, stageConfigs, withKeys, type MemberConfig } from './member-configs.ts';
import { checkStart } from './start-check.ts';

const FIRST_POLICY = `// Who may do what. Callers without a token can neither read nor write.
// After a change: kvorum access apply access.json
{
  "enforce": true,
  "principals": {
    "root": { "roles": ["admin"] },
    "prometheus": { "roles": ["monitor"] },
    // A service needs this line, and its key role below, which grants the exact name "orders".
    // "orders": { "write": ["orders/", "kit/s/orders/"], "keyRoles": ["orders"] },
  },
  // "keyRoles": { "orders": [{ "access": "readwrite", "key": "orders" }] },
}
`;

/** Files of ops/ in the package, by their names in the folder of a member. */
const SHIPPED = {
  'install.sh': 'systemd/install.sh',
  'kvorum.service': 'systemd/kvorum.service',
  'kvorum.sysusers': 'systemd/kvorum.sysusers',
  'kvorum.logrotate': 'logrotate/kvorum',
};

export interface InitOptions {
  readonly members: readonly string[];
  readonly dir: string | undefined;
  readonly set: readonly string[];
  readonly new: 'secret' | 'ca' | undefined;
  readonly dropOld: 'secret' | 'ca' | undefined;
  /** Keys that a config may have. */
  readonly knownKeys: ReadonlySet<string>;
}

export interface InitResult {
  readonly dir: string;
  readonly members: readonly { readonly name: string; readonly address: string; readonly url: string }[];
  /** Lines about the files that were written or kept. */
  readonly notes: readonly string[];
  readonly text: string;
}

/** Rejects with ERR_INVALID_ARGUMENT or ERR_CONFIG, and has changed nothing then. */
export async function runInit(options: InitOptions): Promise<InitResult> {
  const nowMs = Date.now();
  const given = parseMembers(options.members);
  const folder = new ClusterFolder(options.dir);
  const isFirstRun = folder.memberNames().length === 0;
  if (isFirstRun && (options.new ?? options.dropOld) !== undefined) {
    throw new UsageError(`${folder.path} has no cluster to change: name its folder with --dir`);
  }
  const stepOf = (what: 'secret' | 'ca'): Step =>
    options.new === what ? 'new' : options.dropOld === what ? 'drop-old' : null;

  // These two files mark the folder, so a run that is interrupted after them can be repeated.
  const secrets = stageSecrets(folder, stepOf('secret'));
  const client =
    folder.parse(FILES.clientConfig, (text) => (parseKeys(text), text)) ??
    withKeys('{}\n', { endpoints: '', caFile: FILES.caCertificates, httpTokenFile: FILES.adminToken });
  folder.stage(FILES.clientConfig, client);

  const members = stageConfigs(folder, given, options.set);
  folder.stage(FILES.clientConfig, withKeys(client, { endpoints: members.map(({ endpoint }) => endpoint).join(',') }));
  const policyText = folder.read(FILES.policy) ?? FIRST_POLICY;
  const policyOf = (text: string) => parsePolicy(parseJsonText(text));
  const policy = folder.parse(FILES.policy, policyOf) ?? policyOf(FIRST_POLICY);
  folder.stage(FILES.policy, policyText);
  const environment = readEnvironment(folder, FILES.environment);
  for (const member of members) {
    // Without a file for all, install.sh takes the member's own.
    const { variables = {} } =
      environment ?? readEnvironment(folder, `${member.address.name}/${FILES.environment}`) ?? {};
    checkStart(folder, member, { variables, secret: secrets.text, knownKeys: options.knownKeys });
  }
  const notes = [
    describeMembers(members, isFirstRun),
    ...secrets.notes,
    ...(await stageCertificates(folder, members, stepOf('ca'), nowMs)),
    stageAdminToken(folder, secrets, policy, nowMs),
    ...(policy.enforce ? [] : [`warning: ${FILES.policy} is not enforced, so every token has full access`]),
    ...(environment === null ? [] : describeEnvironment(environment)),
    ...warningsOfCount(members),
  ];
  stageCopies(folder, members, {
    'kvorum.secret': secrets.text,
    'kvorum.access.json': policyText,
    ...(environment && { [FILES.environment]: envFileText(environment.variables) }),
  });
  folder.commit();

  const lines = [
    `wrote ${folder.path}`,
    ...notes.map((note) => `  ${note}`),
    '',
    ...nextSteps(folder, members, options),
  ];
  return {
    dir: folder.path,
    members: members.map(({ address, endpoint }) => ({
      name: address.name,
      address: peerAddressOf(address),
      url: endpoint,
    })),
    notes,
    text: `${lines.join('\n')}\n`,
  };
}

function readEnvironment(folder: ClusterFolder, file: string): EnvFile | null {
  const bytes = folder.readBytes(file);
  return bytes && parseEnvFile(bytes);
}

/** Stages the files that are the same for all members. */
function stageCopies(folder: ClusterFolder, members: readonly MemberConfig[], own: Record<string, string>): void {
  // A bundle and its sources are in different folders of the package.
  const ops = path.join(path.dirname(findPackageJSON(import.meta.url) ?? ''), 'ops');
  const files = [
    ...Object.entries(own),
    ...Object.entries(SHIPPED).map(([file, source]) => [file, readFileSync(path.join(ops, source), 'utf8')] as const),
  ];
  for (const { address } of members) for (const [file, text] of files) folder.stage(`${address.name}/${file}`, text);
}

function describeMembers(members: readonly MemberConfig[], isFirstRun: boolean): string {
  const listed = (some: readonly MemberConfig[]): string => some.map(({ address }) => address.name).join(', ');
  const added = isFirstRun ? [] : members.filter(({ isNew }) => isNew);
  return `members: ${listed(members)}${added.length > 0 ? ` (new: ${listed(added)})` : ''}`;
}

function describeEnvironment({ exported, warnings }: EnvFile): readonly string[] {
  const note = `${FILES.environment}: the members also get the variables with export: ${exported.join(', ')}`;
  return [
    ...(exported.length > 0 ? [note] : []),
    ...warnings.map((warning) => `warning: ${FILES.environment}: ${warning}`),
  ];
}

function warningsOfCount(members: readonly MemberConfig[]): readonly string[] {
  const count = members.length;
  if (count < 3) return [`warning: with ${count === 1 ? 'one member' : 'two members'}, any failure stops the cluster`];
  if (members.every(({ keys }) => keys['voters'] !== undefined)) return [];
  return count % 2 === 0 ? [`warning: ${count} voters survive no more failures than ${count - 1}`] : [];
}

function nextSteps(folder: ClusterFolder, members: readonly MemberConfig[], options: InitOptions): readonly string[] {
  const at = (file: string): string => quoted(path.join(folder.path, file));
  const trust = `Next, copy ${at(FILES.caCertificates)} to all services and to Prometheus.`;
  if (options.new === 'ca') return [`${trust} Then run kvorum init again, which signs with the new CA.`];
  if (options.dropOld === 'ca') return [trust];
  const install = members.map(({ address: { name, host } }) => {
    const copy = `scp -r ${at(name)} ${quoted(`root@${host.includes(':') ? `[${host}]` : host}:`)}`;
    return `  ${copy} && ssh root@${host} 'sh ${name}/install.sh && rm -r ${name}'`;
  });
  return [
    "Next, copy each member's folder to its machine, which has the command kvorum, and run its install.sh:",
    ...install,
    '',
    options.new === 'secret' ? 'Then doctor names those who still need the old secret:' : 'Then check the cluster:',
    `  export KVORUM_CONFIG=${at(FILES.clientConfig)}`,
    '  kvorum doctor',
  ];
}

/** Returns the text as one word of a shell. */
function quoted(text: string): string {
  return /^[\w@%+=:,./-]+$/u.test(text) ? text : `'${text.replaceAll("'", String.raw`'\''`)}'`;
}
