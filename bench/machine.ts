/** Reads figures of processes, files and the machine from Linux. On other systems they are null. */
import { execFileSync } from 'node:child_process';
import { lstatSync, readdirSync, readFileSync, statfsSync } from 'node:fs';
import { cpus, release, totalmem } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const MIB = 1024 * 1024;
const TMPFS = 0x01021994;

function output(command: string, args: readonly string[]): string | null {
  try {
    return execFileSync(command, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] }).trim();
  } catch {
    // The command is missing or has failed: the figure is unknown.
    return null;
  }
}

const ticksPerSecond = Number(output('getconf', ['CLK_TCK']) ?? 100);

/** Returns the user and system time of a process, null if the process has ended. */
export function cpuSeconds(pid: number): number | null {
  return secondsOfStat(readProc(pid, 'stat'));
}

/** Returns the sum of `cpuSeconds`, null if one of the processes has ended. */
export function totalCpuSeconds(pids: readonly number[]): number | null {
  return pids.reduce<number | null>((sum, pid) => {
    const seconds = cpuSeconds(pid);
    return sum === null || seconds === null ? null : sum + seconds;
  }, 0);
}

/** Like `cpuSeconds`, without the other threads of the process. */
export function mainThreadSeconds(pid: number): number | null {
  return secondsOfStat(readProc(pid, `task/${pid}/stat`));
}

function secondsOfStat(stat: string | null): number | null {
  if (stat === null) return null;
  // Fields 14 and 15 are utime and stime. The second field is the name in brackets, which may
  // contain spaces.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return (Number(fields[11]) + Number(fields[12])) / ticksPerSecond;
}

/** Returns the resident memory of a process in MiB: `VmRSS` now, or `VmHWM`, its peak. */
export function residentMiB(pid: number, which: 'VmRSS' | 'VmHWM' | 'RssAnon'): number | null {
  const status = readProc(pid, 'status');
  const kib = status === null ? null : new RegExp(`^${which}:\\s+(\\d+) kB`, 'm').exec(status);
  return kib === null ? null : Number(kib[1]) / 1024;
}

export interface Writes {
  /** Write system calls to files, sockets and other threads. */
  readonly calls: number;
  readonly bytes: number;
}

/** Returns what a process has written, null if it has ended. */
export function writesOf(pid: number): Writes | null {
  const io = readProc(pid, 'io');
  const field = (name: string): number => Number(new RegExp(`^${name}: (\\d+)$`, 'm').exec(io ?? '')?.[1]);
  return io === null ? null : { calls: field('syscw'), bytes: field('wchar') };
}

function readProc(pid: number, file: string): string | null {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8');
  } catch {
    return null;
  }
}

/** Returns the disk space of a folder in MiB. Counts preallocated space, but not holes. */
export function diskMiB(folder: string): number {
  let blocks = 0;
  for (const name of readdirSync(folder, { recursive: true, encoding: 'utf8' })) {
    try {
      blocks += lstatSync(join(folder, name)).blocks;
    } catch (error) {
      // LevelDB may remove files meanwhile.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    }
  }
  return (blocks * 512) / MIB;
}

/** True if the folder is in memory, where fsync costs nothing and figures are meaningless. */
export function isMemoryFileSystem(folder: string): boolean {
  return process.platform === 'linux' && statfsSync(folder).type === TMPFS;
}

export interface MachineInfo {
  readonly cpu: string;
  readonly cores: number;
  readonly memoryGiB: number;
  readonly system: string;
  readonly node: string;
  readonly commit: string | null;
  readonly etcd: string | null;
}

/** `etcd`: program of the etcd that is measured, if any. */
export function machineInfo(etcd?: string): MachineInfo {
  const all = cpus();
  const commit = output('git', ['-C', import.meta.dirname, 'describe', '--always', '--dirty']);
  return {
    cpu: all[0]?.model ?? 'unknown',
    cores: all.length,
    memoryGiB: Math.round(totalmem() / MIB / 1024),
    system: `${process.platform} ${release()}`,
    node: process.version,
    commit,
    etcd: etcd === undefined ? null : etcdVersion(etcd),
  };
}

export function describeMachine({ cpu, cores, memoryGiB, system, node, commit, etcd }: MachineInfo): string {
  return `on ${cores} × ${cpu}, ${memoryGiB} GiB, ${system}, node ${node}, kvorum ${commit ?? 'unknown'}, etcd ${etcd ?? 'none'}`;
}

/** Returns the version of an etcd, null if the program does not run. */
export function etcdVersion(program: string): string | null {
  return /etcd Version: (\S+)/.exec(output(program, ['--version']) ?? '')?.[1] ?? null;
}

/** Measures the CPU of all these processes together, as a percentage of one core. */
export async function cpuPercent(pids: readonly number[], seconds: number): Promise<number | null> {
  const used = (): number[] => pids.map((pid) => cpuSeconds(pid) ?? Number.NaN);
  const [before, began] = [used(), performance.now()];
  await sleep(seconds * 1000);
  const after = used();
  const cpu = after.reduce((sum, value, i) => sum + value - (before[i] ?? Number.NaN), 0);
  return Number.isNaN(cpu) ? null : (cpu / ((performance.now() - began) / 1000)) * 100;
}
