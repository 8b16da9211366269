/** Metrics of the machine that a node runs on: its disk, its clock and its limits. */
import { statfsSync } from 'node:fs';
import { statfs } from 'node:fs/promises';
import { clearTimeout, setTimeout } from 'node:timers';
import { Gauge, type Registry } from 'prom-client';
import { LiveMetrics } from '../../../base/live-metrics.ts';
import { maxOpenFiles } from './open-files.ts';

/** Longest wait of a scrape for the free space. A disk that hangs must not silence all metrics. */
const SPACE_TIMEOUT_MS = 500;
/** Magic numbers of tmpfs and ramfs in Linux's statfs(2). */
const MEMORY_FILE_SYSTEMS: readonly number[] = [0x01_02_19_94, 0x85_84_58_f6];

/** Whether the files of the directory are in memory only. Only Linux tells. */
export function isInMemory(directory: string): boolean {
  try {
    return process.platform === 'linux' && MEMORY_FILE_SYSTEMS.includes(statfsSync(directory).type);
  } catch {
    // Some sandboxes forbid the call.
    return false;
  }
}

export function registerMachineMetrics(registry: Registry, dataDir: string): void {
  const registers = [registry];
  const readSpace = async (): Promise<void> => {
    try {
      const { bavail, blocks, bsize } = await statfs(dataDir);
      free.set(bavail * bsize);
      size.set(blocks * bsize);
    } catch {
      // Without the directory, the log of the node says what happened.
      free.reset();
      size.reset();
    }
  };
  // Each pending read occupies a thread of the process, so there is at most one.
  let reading: Promise<void> | null = null;
  const collect = (): Promise<void> => {
    reading ??= new Promise((resolve) => {
      const timer = setTimeout(resolve, SPACE_TIMEOUT_MS);
      void readSpace().finally(() => {
        clearTimeout(timer);
        reading = null;
        resolve();
      });
    });
    return reading;
  };
  const free: Gauge = new Gauge({
    name: 'kvorum_disk_free_bytes',
    help: 'Space that the node can still use on the disk of its data directory.',
    registers,
    collect,
  });
  new Gauge({
    name: 'kvorum_disk_in_memory',
    help: '1 if the data directory is on tmpfs or ramfs, where no write reaches a disk.',
    registers,
  }).set(isInMemory(dataDir) ? 1 : 0);
  const size: Gauge = new Gauge({
    name: 'kvorum_disk_size_bytes',
    help: 'Size of the disk of the data directory.',
    registers,
    collect,
  });
  const metrics = new LiveMetrics(registry);
  metrics.gauge('kvorum_clock_seconds', 'Time of the machine, in seconds since 1970.', () => Date.now() / 1000);
  const limit = maxOpenFiles();
  if (limit !== null)
    metrics.gauge('kvorum_max_open_files', 'Files that the process may open; on Linux only.', () => limit);
}
