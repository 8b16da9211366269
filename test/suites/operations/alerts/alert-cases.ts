/** The incidents and the routine of the alert drill. Each leaves a healthy cluster behind. */
import { X509Certificate } from 'node:crypto';
import { readFileSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { newAccessToken } from '../../../../src/transport/handshake/access-token.ts';
import { readPage } from '../../../support/pages.ts';
import { until } from '../../../../src/lab/until.ts';
import { blocksOf } from '../production-site.ts';
import { STATE_DAMAGE } from '../state-damage.ts';
import { DELAY_FILE, NAMES, QUOTA_BYTES, type WatchedSite } from './watched-site.ts';

const DAY_MS = 86_400_000;

export interface Incident {
  readonly name: string;
  readonly alert: string;
  /** Further alert with the same cause, which may fire too. */
  readonly also?: string;
  /** Text of both doctor and the console. */
  readonly says: RegExp;
  /** No member answers, so doctor and the console have no findings. */
  readonly isSilent?: true;
  /** Causes the incident, and returns its remedy. */
  readonly cause: (watched: WatchedSite) => Promise<() => Promise<unknown>>;
}

export interface Routine {
  readonly name: string;
  readonly perform: (watched: WatchedSite) => Promise<unknown>;
}

export type AlertCase = Incident | Routine;

/** It must be the first case: a new cluster stands for one whose last backup is too old. */
export const FAILED_BACKUP: Incident = {
  name: 'failed-backup',
  alert: 'KvorumBackupTooOld',
  says: /no backup has been confirmed/u,
  cause: async (watched) => {
    const script = /^### Confirmed backups\n[^]*?```bash\n([^]*?)```/mu.exec(readPage('docs/operate/backup.md'))![1]!;
    writeFileSync(path.join(watched.site.home, 'backup.sh'), `kvorum() { "$NODE" "$ENTRY" "$@"; }\n${script}`);
    const backUp = (age: string): Promise<string> =>
      watched.site.run(`KEY=key bash -c 'age() { ${age}; }; . ./backup.sh'`);
    // The whole snapshot is sent, but not stored.
    const hasFailed = await backUp('cat > /dev/null; false').then(
      () => false,
      () => true,
    );
    if (!hasFailed) throw new Error('the script has not noticed its failure');
    return () => backUp('cat');
  },
};

export const CASES: readonly AlertCase[] = [
  FAILED_BACKUP,
  {
    name: 'rolling-restart',
    // The leader always goes next, which takes the most elections.
    perform: async (watched) => {
      const left = new Set<string>(NAMES);
      while (left.size > 0) {
        const leader = await leaderOf(watched);
        const next = left.has(leader) ? leader : [...left][0]!;
        left.delete(next);
        await watched.restart(next);
      }
    },
  },
  { name: 'replacement', perform: async (watched) => await replace(watched, await leaderOf(watched)) },
  {
    name: 'full-history',
    perform: async (watched) => {
      const value = 'x'.repeat(QUOTA_BYTES / 64);
      for (let count = 0; count < 128; count++) await watched.put('orders/large', value);
      const isFull = async (): Promise<boolean> => {
        await watched.put('orders/large', value);
        return (await watched.prometheus.query('kvorum_kv_bytes > 0.8 * kvorum_kv_quota_bytes')).length > 0;
      };
      await until(isFull, { what: 'history fills the quota', pollMs: 1000 });
    },
  },
  {
    name: 'renewed-credentials',
    perform: async (watched) => {
      await renewAuthority(watched);
      await renewTokens(watched);
      await renewSecret(watched);
    },
  },
  {
    name: 'all-members-down',
    alert: 'KvorumNoLeader',
    also: 'KvorumNodeDown',
    says: /ERR_UNAVAILABLE|No connection to the cluster/u,
    isSilent: true,
    cause: async ({ site: { members } }) => {
      await Promise.all(members.map((member) => member.kill()));
      return () => Promise.all(members.map((member) => member.restart()));
    },
  },
  {
    name: 'dead-voter',
    alert: 'KvorumVoterUnreachable',
    also: 'KvorumNodeDown',
    says: /n3: unreachable; 0 more may fail/u,
    cause: async (watched) => {
      await watched.site.members[2]!.kill();
      return () => replace(watched, 'n3');
    },
  },
  {
    name: 'filling-disk',
    alert: 'KvorumDiskFilling',
    says: /n2: \d % of the disk is free/u,
    cause: ({ site }) => {
      const file = site.fileOf('n2', '/var/lib/other-file');
      const { bavail, blocks, bsize } = statfsSync(path.dirname(file));
      writeFileSync(file, Buffer.alloc(Math.floor(bavail - 0.07 * blocks) * bsize));
      return Promise.resolve(() => Promise.resolve(rmSync(file)));
    },
  },
  {
    name: 'expiring-token',
    alert: 'KvorumCredentialExpires',
    says: /token of orders/u,
    cause: async (watched) => {
      const { site } = watched;
      const { clusterId } = JSON.parse(await site.run('kvorum member list -o json')) as { clusterId: string };
      const secret = readFileSync(path.join(site.home, 'kvorum.secret'), 'utf8').trim();
      // A token as the command has made it 80 days ago.
      const claims = { clusterId, name: 'orders', expiresMs: Date.now() + 10 * DAY_MS };
      writeFileSync(path.join(site.home, 'orders.token'), newAccessToken(secret, claims, 90 * DAY_MS).token);
      site.deployService();
      return () => renewTokens(watched);
    },
  },
  {
    name: 'expiring-authority',
    alert: 'KvorumCredentialExpires',
    says: /authority.*kvorum-ca/u,
    cause: async (watched) => {
      await ageAuthority(watched);
      const authority = new X509Certificate(readFileSync(path.join(watched.site.home, 'ca.crt')));
      await renewCertificates(watched, authority.validToDate);
      return () => renewAuthority(watched);
    },
  },
  {
    name: 'sick-member',
    alert: 'KvorumMemberSick',
    also: 'KvorumSlowDisk',
    says: /n3 is sick: its disk is slow/u,
    cause: async ({ site }) => {
      const file = site.fileOf('n3', DELAY_FILE);
      writeFileSync(file, '600');
      const named = async (): Promise<boolean> => /^n3 .*sick: slow disk/mu.test((await site.kvorum('status')).stdout);
      await until(named, { what: '`kvorum status` names the cause', pollMs: 5000 });
      return () => Promise.resolve(rmSync(file));
    },
  },
  {
    name: 'repeated-repairs',
    alert: 'KvorumRepeatedRepairs',
    says: /n2: has repaired its state 2 times/u,
    cause: async (watched) => {
      const damage = (): string => STATE_DAMAGE['delete-db'](watched.site.members[1]!.dataDir);
      for (const _ of [1, 2]) await watched.restart('n2', damage);
      return () => replace(watched, 'n2');
    },
  },
];

async function leaderOf({ site }: WatchedSite): Promise<string> {
  return (JSON.parse(await site.run('kvorum member list -o json')) as { leader: string }).leader;
}

/** Follows "Replacing a member" of docs/operate/members.md. */
async function replace({ site }: WatchedSite, name: string): Promise<void> {
  const [removal = '', restart = ''] = blocksOf('operate/members.md', 'Replacing a member');
  await site.run(removal.replace('n3', name));
  await site.runOn(name, restart);
  await site.ready();
}

/** Runs a block of docs/operate/credentials.md. */
function follow({ site }: WatchedSite, heading: string, block = 0): Promise<string> {
  return site.run(blocksOf('operate/credentials.md', heading)[block]!);
}

async function renewTokens(watched: WatchedSite): Promise<void> {
  await follow(watched, 'Lost admin access');
  await follow(watched, 'Renewing a token');
  await watched.site.run(blocksOf('operate/installing-a-cluster.md', 'Prometheus')[0]!);
  await distribute(watched);
  await watched.logIn();
}

/** Each step ends when Prometheus has seen that all members have read their files. */
async function renewSecret(watched: WatchedSite): Promise<void> {
  const step = async (block: number, secrets: number): Promise<void> => {
    await watched.site.install(await follow(watched, 'Changing the secret', block));
    const isDone = async (): Promise<boolean> =>
      (await watched.prometheus.query(`kvorum_secrets == ${secrets}`)).length === NAMES.length;
    await until(isDone, { what: `all members have ${secrets} secrets`, pollMs: 500 });
  };
  await step(0, 2);
  await renewTokens(watched);
  await step(1, 1);
}

async function renewAuthority(watched: WatchedSite): Promise<void> {
  await follow(watched, 'Changing the CA');
  await distribute(watched);
  await renewCertificates(watched);
  await follow(watched, 'Changing the CA', 1);
  await distribute(watched);
}

/** Copies the tokens and ca.crt to the service and to Prometheus. */
async function distribute({ site }: WatchedSite): Promise<void> {
  site.deployService();
  const copies = blocksOf('operate/installing-a-cluster.md', 'Prometheus')[1]!.split('\n').slice(0, 2);
  await site.runOn('prometheus', copies.join('\n'), site.home);
}

/** New certificates last a year, unless their authority ends before, at `cappedAt`. */
async function renewCertificates(watched: WatchedSite, cappedAt?: Date): Promise<void> {
  const sinceSeconds = Math.floor(Date.now() / 1000);
  await watched.site.install(await follow(watched, 'Renewing certificates'));
  const end = cappedAt ? `== ${cappedAt.getTime() / 1000}` : `>= ${sinceSeconds + (365 * DAY_MS) / 1000}`;
  const renewed = `kvorum_tls_not_after_seconds ${end}`;
  await until(async () => (await watched.prometheus.query(renewed)).length === NAMES.length, {
    what: 'all members serve their new certificates',
    pollMs: 1000,
  });
}

/** Signs ca.crt again, as if its ten years ended in ten days. Only `openssl ca` takes dates. */
async function ageAuthority({ site }: WatchedSite): Promise<void> {
  const date = (days: number): string =>
    new Date(Date.now() + days * DAY_MS).toISOString().replaceAll(/[-:T]|\.\d+/gu, '');
  await site.run(`mkdir aged && cd aged && touch index
cat > config <<END
[ca]
default_ca = aged
[aged]
database = index
new_certs_dir = .
rand_serial = yes
default_md = sha256
policy = names
copy_extensions = copy
[names]
commonName = supplied
END
subject=$(openssl x509 -in ../ca.crt -noout -subject -nameopt compat | cut -d= -f2-)
openssl req -new -key ../ca.key -subj "$subject" -addext basicConstraints=critical,CA:TRUE -out request
openssl ca -batch -notext -selfsign -config config -keyfile ../ca.key -in request -out ../ca.crt \\
  -startdate ${date(-3640)} -enddate ${date(10)}`);
}
