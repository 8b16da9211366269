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

/**
 * Returns the limit of the process's own group; 0 or a huge number if there is none. `reported`:
 * that of Node.js, which is the lesser of the soft and the hard limit. In version 1, the soft limit
 * is only a reservation, such as Docker's `--memory-reservation`, so a hard limit replaces it. In
 * version 2, the soft limit counts, because Linux throttles a group that exceeds it.
 */
export function ownLimitBytes(reported: number, read: (path: string) => string = readText): number {
  const [, path] = /^\d+:(?:[^:\n]*,)?memory(?:,[^:\n]*)?:(\/.*)$/m.exec(read('/proc/self/cgroup')) ?? [];
  if (path === undefined) return reported;
  // A container may have its own group mounted as the root.
  const bytesOf = (file: string): number =>
    Number(read(`${MOUNT}/memory${path}/${file}`) || read(`${MOUNT}/memory/${file}`));
  const hardBytes = bytesOf('memory.limit_in_bytes');
  const hasHardLimit = hardBytes > 0 && hardBytes <= Number.MAX_SAFE_INTEGER;
  return hasHardLimit && reported === bytesOf('memory.soft_limit_in_bytes') ? hardBytes : reported;
}

function readText(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    // Another system, a group without the controller, or no permission.
    return '';
  }
}
