/** Metrics of the machine that a node runs on: its disk, its clock and its limits. */
import { readFileSync } from 'node:fs';
import { statfs } from 'node:fs/promises';
import { Gauge, type Registry } from 'prom-client';

export function registerMachineMetrics(registry: Registry, dataDir: string): void {
  const registers = [registry];
  const free = new Gauge({
    name: 'kvorum_disk_free_bytes',
    help: 'Space that the node can still use on the disk of its data directory.',
    registers,
    collect: async () => {
      try {
        const { bavail, blocks, bsize } = await statfs(dataDir);
        free.set(bavail * bsize);
        size.set(blocks * bsize);
      } catch {
        // Without the directory, the log of the node says what happened.
        free.reset();
        size.reset();
      }
    },
  });
  const size = new Gauge({
    name: 'kvorum_disk_size_bytes',
    help: 'Size of the disk of the data directory.',
    registers,
  });
  const clock: Gauge = new Gauge({
    name: 'kvorum_clock_seconds',
    help: 'Time of the machine, in seconds since 1970.',
    registers,
    collect: () => clock.set(Date.now() / 1000),
  });
  const limit = maxOpenFiles();
  if (limit === null) return;
  new Gauge({ name: 'kvorum_max_open_files', help: 'Files that the process may open.', registers }).set(limit);
}

/** Null if the system does not tell, or has no limit. */
function maxOpenFiles(): number | null {
  try {
    const limits = readFileSync('/proc/self/limits', 'utf8');
    const [, soft] = /^Max open files\s+(\d+)/m.exec(limits) ?? [];
    return soft === undefined ? null : Number(soft);
  } catch {
    return null;
  }
}
