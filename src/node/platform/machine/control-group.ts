/**
 * Reads the memory limit of a process from Linux's control groups. Node.js reads only the process's
 * own group, but a slice of systemd or a pod of Kubernetes has its limit in a parent.
 */
import { readFileSync } from 'node:fs';

const MOUNT = '/sys/fs/cgroup';

/**
 * Returns the least hard limit of the group of this process and of its parents, in versions 1 and
 * 2; Infinity if there is none. `read` returns '' for a file that cannot be read.
 */
export function groupLimitBytes(read: (path: string) => string = readText): number {
  const limits: (string | undefined)[] = [];
  for (const [, controllers, path] of read('/proc/self/cgroup').matchAll(/^\d+:([^:\n]*):(\/.*)$/gm)) {
    const names = path!.split('/').filter((name) => name !== '');
    // A process outside of its cgroup namespace does not see its groups.
    if (names.includes('..')) continue;
    // A container may have only the end of the path mounted, so missing groups are passed over.
    for (let depth = 0; depth <= names.length; depth++) {
      const group = ['', ...names.slice(0, depth)].join('/');
      if (controllers === '') limits.push(read(`${MOUNT}${group}/memory.max`));
      if (!controllers!.split(',').includes('memory')) continue;
      limits.push(read(`${MOUNT}/memory${group}/memory.limit_in_bytes`));
      // Version 1 also tells the limit of parents that a container does not see.
      limits.push(/^hierarchical_memory_limit (\d+)$/m.exec(read(`${MOUNT}/memory${group}/memory.stat`))?.[1]);
    }
  }
  return Math.min(...limits.map(Number).filter((bytes) => bytes > 0));
}

function readText(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    // Another system, a group without the controller, or no permission.
    return '';
  }
}
