/** The checks of `kvorum doctor`. Each looks at what all nodes have answered. */
import { SICKNESSES } from '../../src/api/members.ts';
import { STALL_REASONS, type StallReason } from '../../src/api/replica-status.ts';
import { isLoopbackHost } from '../../src/hosts.ts';
import type { Cluster, Member } from '../output/cluster-view.ts';
import { newestOf } from '../output/cluster-view.ts';
import { manual } from './manual.ts';
import type { Metrics } from './metrics-text.ts';

export type Level = 'ok' | 'warn' | 'fail';

export interface Finding {
  readonly check: string;
  readonly level: Level;
  readonly message: string;
  /** Advice, often a command. Null for `ok`. */
  readonly help: string | null;
}

/** Answers of a node. */
export interface NodeReport {
  readonly endpoint: URL;
  readonly cluster: Cluster;
  /** Null if the node did not send them. */
  readonly metrics: Metrics | null;
  /** Difference between the node's clock and that of this machine, in seconds; null if unknown. */
  readonly clockOffset: number | null;
  /** Callers without a token may read and write everything. */
  readonly isOpen: boolean;
  /** Permissions of callers without a token under the access policy. Null: none. */
  readonly anonymousRights: string | null;
}

interface Sources {
  readonly nodes: readonly NodeReport[];
  /** The most recent view of the cluster. */
  readonly cluster: Cluster;
  /** Voters and learners. */
  readonly members: readonly Member[];
  readonly nowMs: number;
  /** Members that were not asked: the token would cross the network in clear text. */
  readonly clearText: readonly string[];
}

type Problem = Omit<Finding, 'check' | 'level'> & { readonly level: 'warn' | 'fail' };

/** A check returns its problems, or the text of an `ok`. Null: there is nothing to check. */
type Check = (sources: Sources) => readonly Problem[] | string | null;

const MAX_LAG = 10_000;
const SLOW_SYNC_SECONDS = 0.1;
/** Age of a write that makes the disk a failure. */
const HUNG_WRITE_SECONDS = 5;
const MAX_CLOCK_DIFFERENCE_SECONDS = 1;
const MIN_OPEN_FILES = 4096;
const CERTIFICATE_DAYS = 21;
/** A day, and time for a backup that takes longer than the one before. */
const MAX_BACKUP_HOURS = 26;
/** Difference between the clocks of a node and of this machine that is no problem for a backup. */
const MAX_BACKUP_AHEAD_HOURS = 1;

const CHANGE_OF_SECRET = manual('Changing the secret', 'operations.md');
export const DAMAGED = manual('A corrupt data directory', 'operations.md');
const DIFFERING = manual('Replicas differ', 'troubleshooting.md');
const STALLED = manual('Stalled member', 'troubleshooting.md');
const SICK = manual('Sick member', 'troubleshooting.md');
const TLS = manual('TLS', 'operations.md');

const CHECKS: Readonly<Record<string, Check>> = {
  cluster: ({ nodes }) => {
    // A node that has not joined yet has an empty id.
    const joined = nodes.flatMap(({ cluster }) => (cluster.clusterId === '' ? [] : [cluster]));
    const ids = [...new Set(joined.map(({ clusterId }) => clusterId))];
    if (ids.length < 2) return null;
    const clusters = ids.map((id) => `${id} (${names(joined.filter(({ clusterId }) => clusterId === id))})`);
    const help =
      'name the nodes of one cluster in --endpoints; if a node is to join the other cluster, start it with --join ' +
      'and an empty data directory';
    return [fail(`the nodes belong to different clusters: ${clusters.join(', ')}`, help)];
  },

  leader: ({ cluster: { leader, term } }) => {
    if (leader !== null) return `${leader} leads, term ${term}`;
    return [fail('no leader is known: writes wait', 'start the voters that are down, and check their network')];
  },

  voters: ({ members, nodes }) => {
    const voters = members.filter(({ role }) => role === 'voter');
    // A node without a state knows no members.
    if (voters.length === 0) return null;
    const down = voters.filter(({ health }) => health === 'unreachable');
    const survives = Math.ceil(voters.length / 2) - 1;
    const problems: Problem[] = [];
    // A voter that awaits its repair still votes, and stores entries.
    const mute = nodes.filter((node) => stallOf(node) !== null && !awaitsRepair(node));
    const stalled = voters.filter(
      (voter) => !down.includes(voter) && mute.some(({ cluster }) => cluster.name === voter.name),
    );
    const left = survives - down.length - stalled.length;
    const level = left < 0 ? 'fail' : 'warn';
    const effect = left < 0 ? 'there is no majority' : `${left} more may fail`;
    if (down.length > 0) {
      const help = 'start the node, or replace it: `kvorum start --replace NAME`';
      problems.push({ level, message: `${names(down)}: unreachable; ${effect}`, help });
    }
    if (stalled.length > 0) problems.push({ level, message: `${names(stalled)}: stalled; ${effect}`, help: STALLED });
    if (voters.length > 1 && voters.length % 2 === 0) {
      const message = `${voters.length} voters survive no more failures than ${voters.length - 1}`;
      problems.push(warn(message, 'add a voter, or make one a learner: `kvorum member demote NAME`'));
    }
    return problems.length > 0 ? problems : `${voters.length} of ${voters.length} reachable, ${survives} may fail`;
  },

  answers: ({ nodes, members, clearText }) => {
    const missing = members.filter(({ name }) => nodes.every(({ cluster }) => cluster.name !== name));
    const unmeasured = nodes.flatMap(({ cluster, metrics }) => (metrics === null ? [cluster] : []));
    if (missing.length + unmeasured.length === 0) return `${nodes.length} nodes`;
    const skipped = missing.filter(({ name }) => clearText.includes(name));
    const silent = missing.filter((member) => !skipped.includes(member));
    const problems: Problem[] = [];
    if (silent.length > 0)
      problems.push(warn(`${names(silent)}: not checked, no answer over HTTP`, 'name the HTTP address in --endpoints'));
    if (skipped.length > 0) {
      const message = `${names(skipped)}: not checked, the token would cross the network in clear text`;
      problems.push(warn(message, `advertise an https:// address: ${TLS}`));
    }
    if (unmeasured.length > 0) {
      const message = `${names(unmeasured)}: sent no metrics, so progress and disk are not checked`;
      problems.push(warn(message, 'check that `GET /metrics` answers with this token'));
    }
    return problems;
  },

  progress: ({ nodes }) => {
    // A node that receives nothing commits nothing, and has applied all that it knows.
    const highest = Math.max(...nodes.map(({ metrics }) => metrics?.max('kvorum_raft_commit_index') ?? 0));
    return each(nodes, 'all have applied what is committed', (node) => {
      // The check `replicas` reports it.
      if (awaitsRepair(node)) return null;
      const stall = stallOf(node);
      // A member that gets a snapshot recovers by itself.
      if (stall !== null) return (stall === 'snapshot' ? warn : fail)(`is stalled: ${STALL_REASONS[stall]}`, STALLED);
      const { metrics } = node;
      const applied = metrics?.max('kvorum_raft_applied_index') ?? null;
      if (applied === null) return null;
      const late = (metrics?.max('kvorum_raft_commit_index') ?? 0) - applied;
      if (late > MAX_LAG) return warn(`applies ${late} entries late`, 'give the machine more CPU, or a faster disk');
      const behind = highest - applied;
      if (behind <= MAX_LAG) return null;
      return warn(`is ${behind} entries behind the others`, 'it has to catch up: see its log, and check its network');
    });
  },

  hosts: ({ nodes, members }) => {
    const problems = members.flatMap(({ name, sickness: reported }) => {
      const own = nodes.find(({ cluster }) => cluster.name === name)?.cluster.members;
      const sickness = own === undefined ? reported : own.find((member) => member.name === name)?.sickness;
      return sickness === undefined ? [] : [warn(`${name} is sick: ${SICKNESSES[sickness]}`, SICK)];
    });
    return problems.length > 0 ? problems : null;
  },

  replicas: ({ nodes }) =>
    each(nodes, 'the states that were compared are equal', (node) => {
      const { cluster, metrics } = node;
      if (metrics?.max('kvorum_log_damaged') === 1)
        return fail('its log is damaged', adviceToReplace(cluster.name, isOnlyVoter(nodes)));
      // A member of an earlier release has no mark, and does not repair itself.
      const untrusted = metrics?.max('kvorum_replica_untrusted') ?? null;
      const stall = stallOf(node);
      if (stall !== null && awaitsRepair(node)) {
        const help = `it repairs itself while a healthy member runs; if this lasts, ${DAMAGED}`;
        return fail(STALL_REASONS[stall], untrusted === null ? adviceToReplace(cluster.name, false) : help);
      }
      if (untrusted === 1) {
        const message =
          'its state is damaged, and no member can repair it: it serves only the records that it can verify';
        return fail(message, `start a healthy member, and it repairs itself; if there is none, ${DAMAGED}`);
      }
      if (metrics?.max('kvorum_replica_diverged') !== 1) return null;
      return fail('the states of members differ', `a member that differs from a majority repairs itself; ${DIFFERING}`);
    }),

  versions: ({ cluster: { featureLevel }, members }) => {
    const known = members.flatMap(({ version }) => (typeof version === 'string' ? [version] : []));
    const levels = members.flatMap((member) => (typeof member.featureLevel === 'number' ? [member.featureLevel] : []));
    const versions = [...new Set(known)].toSorted();
    const behind = featureLevel !== undefined && levels.some((level) => level > featureLevel);
    if (versions.length > 1)
      return [warn(`the members run ${versions.join(' and ')}`, '`kvorum upgrade` shows the next step')];
    if (behind) return [warn('the last upgrade is not finished', '`kvorum upgrade` shows the next step')];
    return versions.length === 0 ? null : `${versions[0]}, feature level ${featureLevel}`;
  },

  disk: ({ nodes }) =>
    each(nodes, 'there is space, and syncs are fast', ({ metrics }) => {
      const pending = metrics?.max('kvorum_store_pending_write_seconds') ?? 0;
      if (pending >= HUNG_WRITE_SECONDS) {
        return fail(
          `the disk has not finished a write for ${Math.floor(pending)} s`,
          'look for errors of the disk: `dmesg`',
        );
      }
      const free = metrics?.max('kvorum_disk_free_bytes') ?? null;
      const size = metrics?.max('kvorum_disk_size_bytes') ?? null;
      if (free !== null && size !== null && free < size / 10) {
        const message = `${percent(free / size)} of the disk is free (${gibibytes(free)})`;
        const help = 'free space: without it, the node stops';
        return { level: free < size / 50 ? 'fail' : 'warn', message, help };
      }
      if (metrics?.max('kvorum_disk_in_memory') === 1) {
        const message = 'the data directory is in memory (tmpfs): a restart of the machine loses it';
        return warn(message, 'stop the node, and move the directory to a disk');
      }
      const seconds = metrics?.max('kvorum_store_last_sync_seconds') ?? 0;
      if (seconds <= SLOW_SYNC_SECONDS) return null;
      return warn(`the last sync took ${Math.round(seconds * 1000)} ms`, 'use a local SSD for the data directory');
    }),

  quota: ({ nodes }) =>
    each(nodes, 'the store is below 80 % of its quota', ({ metrics }) => {
      const quota = metrics?.max('kvorum_kv_quota_bytes') ?? 0;
      const part = (metrics?.max('kvorum_kv_bytes') ?? 0) / quota;
      if (quota === 0 || part < 0.8) return null;
      const message = `the store has ${percent(part)} of its quota`;
      return {
        level: part < 0.95 ? 'warn' : 'fail',
        message,
        help: 'delete keys, keep less history, or raise --quota',
      };
    }),

  clocks: ({ nodes }) => {
    const offsets = nodes.flatMap(({ clockOffset }) => (clockOffset === null ? [] : [clockOffset]));
    if (offsets.length === 0) return null;
    const seconds = Math.max(...offsets) - Math.min(...offsets);
    if (seconds <= MAX_CLOCK_DIFFERENCE_SECONDS) return 'they differ by less than a second';
    const message = `the clocks of the nodes differ by ${seconds.toFixed(1)} s`;
    return [warn(message, 'synchronize them by NTP, for example with chrony')];
  },

  backup: ({ nodes, nowMs }) => {
    const times = nodes.flatMap(({ metrics }) => metrics?.max('kvorum_last_backup_seconds') ?? []);
    if (times.length === 0) return null;
    const help = 'save one each day: `kvorum snapshot save FILE`';
    const last = Math.max(...times);
    if (last === 0) return [warn('these nodes have never sent a snapshot', help)];
    const hours = (nowMs / 1000 - last) / 3600;
    if (hours < -MAX_BACKUP_AHEAD_HOURS) {
      const message = `the time of the last one is ${Math.ceil(-hours)} hours in the future: a clock is or was wrong`;
      return [warn(message, `synchronize the clocks by NTP, then ${help}`)];
    }
    if (hours > MAX_BACKUP_HOURS) return [warn(`the last one is ${Math.floor(hours)} hours old`, help)];
    return `the last one is ${hours < 1 ? 'less than an hour' : `${Math.floor(hours)} h`} old`;
  },

  limits: ({ nodes }) =>
    each(nodes, 'the nodes may open enough files', ({ metrics }) => {
      const files = metrics?.max('kvorum_max_open_files') ?? null;
      if (files === null || files >= MIN_OPEN_FILES) return null;
      return warn(`may open ${files} files only`, 'raise the limit: `ulimit -n 65536`, or LimitNOFILE= of systemd');
    }),

  http: ({ nodes }) => {
    const remote = nodes.filter((node) => isOpenToNetwork(node, 'http') || isOpenToNetwork(node, 'https'));
    const ok = 'only with a token, and encrypted';
    const open = each(remote, ok, ({ isOpen, anonymousRights }) => {
      if (isOpen) return warn('everybody in the network can read and write', 'set --http-token-file');
      if (anonymousRights === null) return null;
      const help = 'if that is not intended, remove `anonymous` from the access policy, or set --http-token-file';
      return warn(`everybody in the network may ${anonymousRights}`, help);
    });
    const clear = each(remote, ok, (node) => {
      if (node.isOpen || !isOpenToNetwork(node, 'http')) return null;
      return warn('the token crosses the network in clear text', `use --https, and then --http off: ${TLS}`);
    });
    const problems = [open, clear].flatMap((result) => (result === null || typeof result === 'string' ? [] : result));
    return problems.length > 0 ? problems : open;
  },

  certificates: ({ nodes, nowMs }) =>
    each(
      nodes.filter(({ metrics }) => (metrics?.max('kvorum_tls_not_after_seconds') ?? null) !== null),
      `valid for ${CERTIFICATE_DAYS} days or more`,
      ({ metrics }) => {
        if (metrics?.max('kvorum_tls_replacement_refused') === 1) {
          const message = 'the files of --tls-cert and --tls-key cannot be used, the former certificate is served';
          return fail(message, 'replace them; the log of the node has the reason');
        }
        const days = ((metrics?.max('kvorum_tls_not_after_seconds') ?? 0) - nowMs / 1000) / 86_400;
        if (days >= CERTIFICATE_DAYS) return null;
        const message =
          days < 0 ? 'the certificate has expired' : `the certificate expires in ${Math.floor(days)} days`;
        return {
          level: days < 0 ? 'fail' : 'warn',
          message,
          help: 'replace the file of --tls-cert; no restart is needed',
        };
      },
    ),

  secret: ({ nodes, members }) => {
    const all = nodes.flatMap(({ cluster: { name }, metrics }) => {
      const secrets = metrics?.all('kvorum_secret_fingerprint') ?? [];
      return secrets.length === 0 ? [] : [{ name, secrets }];
    });
    if (all.length === 0) return null;
    const proved = new Set(all.map(({ secrets }) => secrets[0]!));
    const refused = [...proved].flatMap((secret): readonly Problem[] => {
      const lacking = all.filter(({ secrets }) => !secrets.includes(secret));
      if (lacking.length === 0) return [];
      const provers = all.filter(({ secrets }) => secrets[0] === secret);
      const message = `the first secret of ${names(provers)} is not accepted by ${names(lacking)}`;
      return [fail(message, `add it there, and delete no secret before: ${CHANGE_OF_SECRET}`)];
    });
    if (refused.length > 0) return refused;
    const sets = namesBy(all, ({ secrets }) => [...new Set(secrets)].toSorted((a, b) => a - b).join(' '));
    if (sets.length > 1) {
      const message = `the secrets of ${sets.join(' and of ')} differ`;
      return [fail(message, `write the same secrets on every node before the next step: ${CHANGE_OF_SECRET}`)];
    }
    const count = new Set(all[0]!.secrets).size;
    const unknown = members.filter(({ name }) => all.every((node) => node.name !== name));
    if (count === 1) return unknown.length === 0 ? 'one' : `one on ${names(all)}; other nodes were not checked`;
    if (unknown.length > 0) {
      const message = `${count} secrets are accepted by ${names(all)}; the secrets of ${names(unknown)} are unknown`;
      const help = 'delete no secret before all nodes are checked: name their HTTP addresses in --endpoints';
      return [warn(message, help)];
    }
    const message = `all nodes accept the same ${count} secrets`;
    if (proved.size > 1) {
      const first = namesBy(all, ({ secrets }) => `${secrets[0]}`).join(' and of ');
      const help = `put the new secret first in every file, and delete none before: ${CHANGE_OF_SECRET}`;
      return [warn(`${message}, but the first ones of ${first} differ`, help)];
    }
    const help =
      'if the new one is first, delete the old one once `kvorum access show` lists no new use of old tokens, ' +
      `and \`kvorum://\` clients have the new one; else go on: ${CHANGE_OF_SECRET}`;
    return [warn(`${message}, and prove the same one`, help)];
  },
};

/** Returns the advice for damage that a member cannot repair, such as that of its log. */
export function adviceToReplace(name: string, isAlone: boolean): string {
  return isAlone
    ? 'save what can be read: `kvorum snapshot save FILE`; then restore that, or the last backup: `kvorum snapshot restore`'
    : `move the content of its data directory aside, and replace the member: \`kvorum start --name ${name} --replace ${name} …\``;
}

export function isOnlyVoter(nodes: readonly NodeReport[]): boolean {
  return newestView(nodes).members.filter(({ role }) => role === 'voter').length === 1;
}

/** A stalled member may have a term that it cannot tell the others, or no list of members. */
export function newestView(nodes: readonly NodeReport[]): Cluster {
  const following = nodes.filter((node) => stallOf(node) === null);
  return newestOf((following.length > 0 ? following : nodes).map((node) => node.cluster))!;
}

function awaitsRepair(node: NodeReport): boolean {
  const stall = stallOf(node);
  return stall === 'damaged' || stall === 'diverged';
}

function stallOf({ metrics }: NodeReport): StallReason | null {
  const reasons = Object.keys(STALL_REASONS) as StallReason[];
  return reasons.find((reason) => metrics?.max('kvorum_replica_stalled', `reason="${reason}"`) === 1) ?? null;
}

/** Whether other machines can use the HTTP API of the node with this protocol. */
function isOpenToNetwork({ endpoint, metrics }: NodeReport, protocol: 'http' | 'https'): boolean {
  // A node that is asked over loopback may also listen for others.
  if (metrics?.max('kvorum_http_beyond_loopback', `protocol="${protocol}"`) === 1) return true;
  return endpoint.protocol === `${protocol}:` && !isLoopbackHost(endpoint.hostname);
}

/** `clearText`: see `Sources`. */
export function examine(
  nodes: readonly NodeReport[],
  nowMs: number,
  clearText: readonly string[] = [],
): readonly Finding[] {
  const cluster = newestView(nodes);
  const members = cluster.members.filter(({ role }) => role !== 'agent');
  const sources = { nodes, cluster, members, nowMs, clearText };
  return Object.entries(CHECKS).flatMap(([check, run]): readonly Finding[] => {
    const result = run(sources);
    if (result === null) return [];
    if (typeof result === 'string') return [{ check, level: 'ok', message: result, help: null }];
    return result.map((problem) => ({ check, ...problem }));
  });
}

/** Looks at each node. Returns null if there is none. */
function each(
  nodes: readonly NodeReport[],
  ok: string,
  problemOf: (node: NodeReport) => Problem | null,
): readonly Problem[] | string | null {
  if (nodes.length === 0) return null;
  const problems = nodes.flatMap((node) => {
    const problem = problemOf(node);
    return problem === null ? [] : [{ ...problem, message: `${node.cluster.name}: ${problem.message}` }];
  });
  return problems.length > 0 ? problems : ok;
}

function warn(message: string, help: string): Problem {
  return { level: 'warn', message, help };
}

function fail(message: string, help: string): Problem {
  return { level: 'fail', message, help };
}

function names(members: readonly Pick<Member, 'name'>[]): string {
  return members.map(({ name }) => name).join(', ');
}

/** Returns the names of the nodes with the same key, for each key. */
function namesBy<T extends { readonly name: string }>(nodes: readonly T[], keyOf: (node: T) => string): string[] {
  const keys = new Set(nodes.map(keyOf));
  return Array.from(keys, (key) => names(nodes.filter((node) => keyOf(node) === key)));
}

function percent(part: number): string {
  return `${Math.round(part * 100)} %`;
}

function gibibytes(bytes: number): string {
  return `${(bytes / 2 ** 30).toFixed(1)} GiB`;
}
