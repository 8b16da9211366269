/** `kvorum snapshot restore FILE`: starts a new cluster from a snapshot. */
import type { EtcdSnapshot } from '../../src/etcd/bolt/etcd-import.ts';
import type { NewCluster } from '../../src/node/backup/new-cluster.ts';
import type { RestoreOptions } from '../../src/node/backup/restore.ts';
import type { CommandDeclaration } from '../command.ts';
import { keepOwner } from '../process/directory-owner.ts';
import { EXIT } from '../exit.ts';
import { option, type Options } from '../parsing/options.ts';
import { printAnswer } from '../output/output.ts';
import {
  filePath,
  flag,
  hostPort,
  integer,
  members,
  nodeName,
  reachableAddress,
  showHostPort,
} from '../parsing/parse.ts';
import {
  BACKUP_TIME_OPTION,
  FILE,
  OUTPUT_OPTION,
  endedLeasesText,
  fromFile,
  tokensText,
} from '../snapshot/snapshot-input.ts';
import { COMPARED_SECRET_OPTION, comparedSecret, warnOfOtherSecret } from '../snapshot/secret-warning.ts';

/** 2^52, which leaves as many numbers for the new cluster. */
const MAX_ABOVE = 2 ** 52;

/** Options of the commands that make a new cluster from an old state. */
export const NEW_CLUSTER_OPTIONS = {
  above: option({
    flags: '--above <n>',
    description: 'if the clock is wrong: the largest revision or fencing token, of locks and shards, so far',
    parse: integer(0, MAX_ABOVE),
    fallback: undefined,
    shown: 'the clock decides',
    callOnly: true,
  }),
  endTokens: option({
    flags: '--end-tokens',
    description: 'refuse the access tokens of the old cluster, as after a theft, or for a copy',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
} satisfies Options;

const OPTIONS = {
  name: option({
    flags: '--name <name>',
    description: 'name of the first member',
    parse: nodeName,
    fallback: 'n1',
    shown: 'n1',
  }),
  dataDir: option({
    flags: '--data-dir <dir>',
    description: 'where to restore: an empty or new directory',
    parse: filePath,
    fallback: undefined,
    shown: '.kvorum/<name>',
  }),
  listen: option({
    flags: '--listen <host:port>',
    description: 'address of the peer port',
    parse: hostPort({ minPort: 0 }),
    fallback: undefined,
    shown: 'its own in --initial-cluster, else as the node is started',
  }),
  initialCluster: option({
    flags: '--initial-cluster <members>',
    description: 'as for `kvorum start`; only the address of this member counts',
    parse: members,
    fallback: undefined,
  }),
  advertise: option({
    flags: '--advertise <host:port>',
    description: 'address under which other nodes reach the peer port, if it differs from --listen',
    parse: reachableAddress,
    fallback: undefined,
    shown: '--listen',
  }),
  ...COMPARED_SECRET_OPTION,
  ...BACKUP_TIME_OPTION,
  ...NEW_CLUSTER_OPTIONS,
  ...OUTPUT_OPTION,
} satisfies Options;

export const restore: CommandDeclaration<typeof OPTIONS> = {
  name: 'restore',
  summary: 'start a new cluster from a snapshot',
  description:
    'Create a cluster of one member from a snapshot, in an empty data directory. Run it on one member only.\n' +
    'Then start all nodes: the others join with empty data directories.\n' +
    'Leases end, except those of once records, and access tokens stay valid. Revisions and fencing tokens continue above those of the old cluster.\n' +
    'FILE may be a snapshot of etcd. Its keys, history, leases, users and roles are restored, without passwords.\n' +
    'A file that `etcdctl snapshot save` took from Kvorum is a snapshot of Kvorum, and is restored without history.',
  args: [FILE],
  options: OPTIONS,
  examples: [
    ['kvorum snapshot restore backup.kvorum --data-dir /var/lib/kvorum', ''],
    ['kvorum snapshot restore s3://backups/kvorum --config /etc/kvorum.json', 'the newest backup'],
    ['kvorum snapshot restore etcd.db --data-dir /var/lib/kvorum', 'a file of `etcdctl snapshot save`'],
  ],
  run: async ({ args: [given = ''], values, given: sources }) => {
    const { name, listen, above = null, endTokens } = values;
    const input = await (await import('../snapshot/snapshot-address.ts')).findSnapshot(given, values);
    const { address: file } = input;
    const dataDir = values.dataDir ?? filePath(`.kvorum/${name}`, { base: process.cwd() });
    const { restoreSnapshot } = await import('../../src/node/backup/restore.ts');
    const { realPlatform } = await import('../../src/node/platform/real-platform.ts');
    const own = new Map(Object.entries(values.initialCluster ?? {})).get(name);
    const address = listen === undefined ? (own ?? null) : showHostPort(listen);
    const { reachableOrNull } = await import('../../src/node/identity/addresses.ts');
    const advertise = values.advertise ?? reachableOrNull(own);
    const options = { dataDir, name, listen: address, advertise, above, endTokens };
    const { withEtcdSnapshot } = await import('../snapshot/etcd-snapshot.ts');
    const imported =
      input.path === null
        ? null
        : await fromFile(file, () => withEtcdSnapshot(file, (etcd) => importEtcd(etcd, options)));
    if (imported !== null) {
      for (const warning of imported.warnings) console.error(`kvorum: warning: ${warning}`);
      const { isOfKvorum, ...answer } = imported;
      await printAnswer(values, { dataDir, ...answer }, isOfKvorum ? shown(answer, name) : shownImport(answer));
      return EXIT.ok;
    }
    const cluster = await keepOwner(dataDir, () =>
      input.read((bytes) => restoreSnapshot(bytes, options, realPlatform)),
    );
    await printAnswer(values, { dataDir, file, ...cluster }, shown(cluster, name));
    if (!endTokens) await warnOfOtherSecret(cluster, () => comparedSecret({ values, given: sources }));
    return EXIT.ok;
  },
};

interface Imported extends NewCluster {
  readonly versions: number;
  readonly leases: number;
  readonly users: number;
  readonly roles: number;
  readonly warnings: readonly string[];
}

async function importEtcd(
  etcd: EtcdSnapshot,
  options: RestoreOptions,
): Promise<Imported & Pick<EtcdSnapshot, 'isOfKvorum'>> {
  const { warningsOf } = await import('../snapshot/etcd-snapshot.ts');
  const { checkLimits } = await import('../../src/node/backup/content-limits.ts');
  const { restoreContent } = await import('../../src/node/backup/restore.ts');
  const { realPlatform } = await import('../../src/node/platform/real-platform.ts');
  const warnings = [...(await checkLimits(etcd)), ...warningsOf(etcd)];
  return {
    ...(await keepOwner(options.dataDir, () => restoreContent(etcd, options, realPlatform))),
    versions: etcd.versionCount,
    leases: etcd.leases.length,
    users: Object.keys(etcd.policy?.principals ?? {}).length,
    roles: Object.keys(etcd.policy?.keyRoles ?? {}).length,
    warnings,
    isOfKvorum: etcd.isOfKvorum,
  };
}

function shownImport({ clusterId, revision, nextRevision, versions, leases, users, roles }: Imported): string {
  return (
    `restored revision ${revision} of etcd into the new cluster ${clusterId}; next revision ${nextRevision}; ` +
    `versions of keys: ${versions}, leases: ${leases}, users: ${users}, roles: ${roles}\n`
  );
}

function shown({ clusterId, revision, time, nextRevision, endedLeases, tokens }: NewCluster, name: string): string {
  const written = time === 0 ? '' : ` of ${new Date(time).toISOString()}`;
  return (
    `restored revision ${revision}${written} into the new cluster ${clusterId}; next revision ${nextRevision}; ` +
    `${endedLeasesText(endedLeases)}\n${tokensText(tokens)}` +
    `next: start ${name}, and the other nodes with empty data directories. Do not restore on them: they join ${name}\n`
  );
}
