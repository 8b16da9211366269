/** Refuses a new data directory inside the data directory of a node. */
import { existsSync } from 'node:fs';
import path from 'node:path';

import { KvorumError } from '../../src/errors.ts';
import { DATABASE, MARKER } from '../../src/storage/directory/directory-marker.ts';

/**
 * Throws ERR_CONFIG if the option has moved from the root of a volume to a folder in it, and the
 * data has not. Members that all start without their data would form an empty cluster.
 */
export function refuseNestedDirectory(dataDir: string): void {
  const parent = path.dirname(dataDir);
  if (existsSync(path.join(dataDir, MARKER)) || !isDataDirectory(parent)) return;
  const advice = `use --data-dir ${parent}, or a directory outside of it`;
  throw new KvorumError(
    'ERR_CONFIG',
    `cannot start without data in ${dataDir}: ${parent} has a node's data; ${advice}`,
  );
}

function isDataDirectory(directory: string): boolean {
  // The marker alone may be a config file of the same name.
  return [MARKER, DATABASE].every((name) => existsSync(path.join(directory, name)));
}
