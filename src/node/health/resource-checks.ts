/** Checks of what the members need: disks, quota, clocks, backups and open files. */
import type { Table } from '../../machine/table-usage.ts';
import { BACKUP_FAILURES, type BackupFailure } from '../backup/repository/repository.ts';
import { heapAdvice } from '../replica/heap-plan.ts';
import { each, fail, secondsOf, warn, type Check, type Facts, type Problem } from './problems.ts';
import type { MemberVitals } from './vitals.ts';

const SLOW_SYNC_SECONDS = 0.1;
/** Age of a write that makes the disk a failure. */
const HUNG_WRITE_SECONDS = 5;
const MAX_CLOCK_DIFFERENCE_SECONDS = 1;
const MIN_OPEN_FILES = 4096;
/** Interval of backups without a schedule, and time for one that takes longer than the last. */
const DEFAULT_BACKUP_HOURS = 24;
const LATE_BACKUP_HOURS = 2;
/** Correction of a clock that is no problem for the time of a backup. */
const MAX_BACKUP_AHEAD_HOURS = 1;

export const checkDisks: Check = ({ nodes }) => each(nodes, 'there is space, and syncs are fast', speed, space, medium);

function speed({ metrics }: MemberVitals): Problem | null {
  const pending = metrics?.max('kvorum_store_pending_write_seconds') ?? 0;
  if (pending >= HUNG_WRITE_SECONDS) {
    const message = `the disk has not finished a write for ${Math.floor(pending)} s`;
    return fail(message, 'look for errors of the disk: `dmesg`', 'KvorumSlowDisk');
  }
  const seconds = metrics?.max('kvorum_store_usual_sync_seconds') ?? 0;
  if (seconds <= SLOW_SYNC_SECONDS) return null;
  // A process that stands still sees each sync end late. The check `hosts` names the real cause.
  if (metrics?.max('kvorum_replica_sick', '"processor"') === 1) return null;
  const message = `a sync takes ${Math.round(seconds * 1000)} ms`;
  return warn(message, 'use a local SSD for the data directory', 'KvorumSlowDisk');
}

function space({ metrics }: MemberVitals): Problem | null {
  const free = metrics?.max('kvorum_disk_free_bytes') ?? null;
  const size = metrics?.max('kvorum_disk_size_bytes') ?? null;
  if (free === null || size === null || free >= size / 10) return null;
  const message = `${percent(free / size)} of the disk is free (${shownBytes(free)})`;
  const help = 'delete other files, or enlarge the disk: without space, the node stops';
  return (free < size / 50 ? fail : warn)(message, help, 'KvorumDiskFilling');
}

function medium({ metrics }: MemberVitals): Problem | null {
  if (metrics?.max('kvorum_disk_in_memory') !== 1) return null;
  const message = 'the data directory is in memory (tmpfs): a restart of the machine loses it';
  return warn(message, 'stop the node, and move the directory to a disk');
}

/** History makes room by itself, so only the present values count. All members have the same. */
export const checkQuota: Check = (facts) => {
  const { nodes } = facts;
  const measured = nodes.filter(({ metrics }) => (metrics?.max('kvorum_kv_quota_bytes') ?? null) !== null);
  const metrics = newestOf(measured);
  const quota = metrics?.max('kvorum_kv_quota_bytes') ?? null;
  if (quota === null) return null;
  const bytes = metrics?.max('kvorum_kv_live_bytes') ?? 0;
  const part = quota === 0 ? 0 : bytes / quota;
  const ofHeap = heapPart(nodes);
  const isHeapNearer = ofHeap > part;
  const problems = [
    ...(isHeapNearer
      ? filling(ofHeap, `the store has ${percent(ofHeap)} of the keys that fit into memory`, adviceForHeap(facts))
      : filling(part, `the store has ${percent(part)} of its quota`, 'delete keys, or raise --quota')),
    ...fillingTables(nodes),
  ];
  if (problems.length > 0) return problems;
  return `the store is below 80 % of its quota${isHeapNearer && ofHeap >= 0.01 ? `, and has ${percent(ofHeap)} of the keys that fit into memory` : ''}`;
};

/** The leader sets the limit, so its report counts. */
function adviceForHeap({ cluster, nodes }: Facts): string {
  const vital = 'kvorum_state_limiting_heap_bytes';
  const reporting = nodes.filter(({ metrics }) => (metrics?.max(vital) ?? null) !== null);
  const metrics = reporting.find(({ name }) => name === cluster.leader)?.metrics ?? newestOf(reporting);
  const heapBytes = metrics?.max(vital) || null;
  const limiting = (metrics?.labels(vital) ?? []).map(({ member = '' }) => ({ name: member, heapBytes }));
  return heapAdvice(limiting, cluster.members.filter(({ role }) => role !== 'agent').length);
}

/** Until the upgrade is finished, each member reports a limit of its own. */
function heapPart(nodes: readonly MemberVitals[]): number {
  const limits = nodes.map(({ metrics }) => metrics?.max('kvorum_state_heap_limit_bytes') ?? 0);
  const measured = nodes.filter((_, at) => limits[at]! > 0);
  return (newestOf(measured)?.max('kvorum_state_heap_bytes') ?? 0) / Math.min(...limits.filter((limit) => limit > 0));
}

const TABLE_ADVICE: Readonly<Record<Table, string>> = {
  leases: 'find their owners with `kvorum lease list`, and end unused leases with `kvorum lease revoke ID`',
  counters: 'counters never expire: list them with GET /v1/counters, and run `kvorum counter NAME --delete`',
  locks: 'find their holders with `kvorum lease list`, and end unused leases with `kvorum lease revoke ID`',
  idempotency_keys: 'each is kept for an hour: leave out `once` where the retries of the client are enough',
  shard_spaces: 'find unused spaces with `kvorum shards list`, and run `kvorum shards delete SPACE`',
};

function fillingTables(nodes: readonly MemberVitals[]): Problem[] {
  const newest = newestOf(nodes.filter(({ metrics }) => (metrics?.max('kvorum_table_used_ratio') ?? null) !== null));
  return Object.entries(TABLE_ADVICE).flatMap(([table, help]) => {
    const part = newest?.max('kvorum_table_used_ratio', `table="${table}"`) ?? 0;
    const message = `the ${table.replace('_', ' ')} have reached ${percent(part)} of their limit`;
    return filling(part, message, help).map((problem) => ({ ...problem, subjects: [table] }));
  });
}

function filling(part: number, message: string, help: string): Problem[] {
  return part < 0.8 ? [] : [(part < 0.95 ? warn : fail)(message, help, 'KvorumStoreFilling')];
}

/** Returns the metrics of the member that has applied the most. */
function newestOf(nodes: readonly MemberVitals[]): MemberVitals['metrics'] {
  const appliedOf = ({ metrics }: MemberVitals): number => metrics?.max('kvorum_raft_applied_index') ?? 0;
  return nodes.toSorted((a, b) => appliedOf(b) - appliedOf(a))[0]?.metrics ?? null;
}

export const checkClocks: Check = ({ nodes }) => {
  const offsets = nodes.flatMap(({ clockOffset }) => (clockOffset === null ? [] : [clockOffset]));
  if (offsets.length === 0) return null;
  const seconds = Math.max(...offsets) - Math.min(...offsets);
  if (seconds <= MAX_CLOCK_DIFFERENCE_SECONDS) return 'they differ by less than a second';
  const message = `the clocks of the nodes differ by ${seconds.toFixed(1)} s`;
  return [warn(message, 'synchronize them by NTP, for example with chrony')];
};

export const checkBackup: Check = (facts) => {
  const age = checkBackupAge(facts);
  const places = facts.nodes.flatMap(backupPlace);
  return places.length === 0 ? age : [...(age === null || typeof age === 'string' ? [] : age), ...places];
};

/** Returns problems of the folder or bucket, although backups are stored in it. */
function backupPlace({ name, metrics }: MemberVitals): Problem[] {
  const problems: Problem[] = [];
  if (metrics?.max('kvorum_backup_on_data_disk') === 1) {
    const help = 'mount another disk at that folder, or give --backup-to a bucket';
    problems.push(warn(`${name}: the backups are on the disk of the data, and would be lost with it`, help));
  }
  if (metrics?.max('kvorum_backup_failed', '"cleanup"') === 1) {
    const help = `the log of ${name} has the cause: look for "not deleted"`;
    problems.push({ ...warn(`${name}: ${BACKUP_FAILURES.cleanup}`, help), subjects: ['cleanup'] });
  }
  return problems;
}

const checkBackupAge: Check = (facts) => {
  const reported = facts.nodes.flatMap((node) => {
    const seconds = node.metrics?.max('kvorum_last_backup_seconds') ?? null;
    return seconds === null ? [] : [seconds === 0 ? Infinity : (secondsOf(node, facts) - seconds) / 3600];
  });
  const intervals = facts.nodes.map(({ metrics }) => metrics?.max('kvorum_backup_interval_seconds') ?? null);
  const scheduled = intervals.flatMap((seconds) => (seconds === null || seconds === 0 ? [] : [seconds / 3600]));
  if (reported.length === 0 || (scheduled.length === 0 && intervals.includes(0))) return null;
  const everyHours = scheduled.length === 0 ? DEFAULT_BACKUP_HOURS : Math.min(...scheduled);
  const hours = Math.min(...reported);
  // While another member makes the backups, a failure is only advice.
  const failures = facts.nodes.flatMap((node) => backupFailures(node, hours > everyHours));
  if (failures.length > 0) return failures;
  const help =
    scheduled.length === 0
      ? 'start the members with --backup-to, or save one each day: `kvorum snapshot save FILE`'
      : 'look for "backup" in the logs of the members, or save one now: `kvorum snapshot save FILE`';
  const problem = (message: string, advice = help) => [warn(message, advice, 'KvorumBackupTooOld')];
  if (hours === Infinity) return problem('no backup has been confirmed');
  if (hours < -MAX_BACKUP_AHEAD_HOURS) {
    const message = `the time of the last backup is ${Math.ceil(-hours)} hours in the future: a clock is or was wrong`;
    return problem(message, `synchronize the clocks by NTP, then ${help}`);
  }
  if (hours > everyHours + LATE_BACKUP_HOURS) return problem(`the last backup is ${Math.floor(hours)} hours old`);
  return `the last one is ${hours < 1 ? 'less than an hour' : `${Math.floor(hours)} h`} old`;
};

function backupFailures({ name, metrics }: MemberVitals, isOverdue: boolean): Problem[] {
  const failed = (metrics?.labels('kvorum_backup_failed') ?? []).filter(({ reason }) => reason !== 'cleanup');
  return failed.map(({ reason = '' }) => {
    const why = Object.hasOwn(BACKUP_FAILURES, reason) ? BACKUP_FAILURES[reason as BackupFailure] : reason;
    const help = `the log of ${name} has the cause: look for "backup failed"`;
    const problem = warn(
      `${name}: the scheduled backup fails: ${why}`,
      help,
      isOverdue ? 'KvorumBackupTooOld' : undefined,
    );
    return { ...problem, subjects: [reason] };
  });
}

export const checkLimits: Check = ({ nodes }) =>
  each(nodes, 'the nodes may open enough files', ({ metrics }) => {
    const files = metrics?.max('kvorum_max_open_files') ?? null;
    if (files === null || files >= MIN_OPEN_FILES) return null;
    return warn(`may open ${files} files only`, 'raise the limit: `ulimit -n 65536`, or LimitNOFILE= of systemd');
  });

function percent(part: number): string {
  return `${Math.round(part * 100)} %`;
}

function shownBytes(bytes: number): string {
  return bytes < 2 ** 30 ? `${Math.floor(bytes / 2 ** 20)} MiB` : `${(bytes / 2 ** 30).toFixed(1)} GiB`;
}
