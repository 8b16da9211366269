/** Reads a file again after it has changed, so that a running node takes over a new secret. */
import { statSync } from 'node:fs';
import { performance } from 'node:perf_hooks';

/**
 * Returns a function that returns the last result of `read`, and calls it again if the file has
 * changed. An error of `read` is thrown, and the next call reads again. `everyMs`: time between two
 * looks at the file.
 */
export function readChanging<T>(file: string, read: () => T, everyMs = 0): () => T {
  let version = versionOf(file);
  let result = read();
  let lookedAt = performance.now();
  return () => {
    const now = performance.now();
    if (now - lookedAt < everyMs) return result;
    const seen = versionOf(file);
    if (seen !== version) {
      result = read();
      version = seen;
    }
    lookedAt = now;
    return result;
  };
}

/** A missing file has a version too: `read` reports it. */
function versionOf(file: string): string {
  const stat = statSync(file, { bigint: true, throwIfNoEntry: false });
  // Kubernetes replaces a link, which gives another inode.
  return stat === undefined ? '' : `${stat.ino}:${stat.size}:${stat.mtimeNs}`;
}
