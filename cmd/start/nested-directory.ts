/** Refuses a start without data if the node's data is most likely in another directory. */
import { existsSync, statSync } from 'node:fs';
import path from 'node:path';

import { KvorumError } from '../../src/errors.ts';
import { DATABASE, MARKER } from '../../src/storage/directory/directory-marker.ts';
import type { Overridden } from '../parsing/options.ts';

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

/**
 * Throws ERR_CONFIG if a variable hides the data directory of the config file, as that of the
 * systemd unit does after a start by hand. `given`: source and text of `dataDir`.
 */
export function refuseHiddenDirectory(dataDir: string, given: string, overridden: readonly Overridden[]): void {
  const hidden = overridden.find(({ key, isByVariable }) => key === 'dataDir' && isByVariable);
  if (typeof hidden?.value !== 'string' || existsSync(path.join(dataDir, MARKER))) return;
  const isClosed = isUnreadable(hidden.value);
  if (!isClosed && !isDataDirectory(hidden.value)) return;
  const reason = isClosed ? 'which this user cannot read' : "which has a node's data";
  throw new KvorumError(
    'ERR_CONFIG',
    `cannot start without data: ${given} overrides ${hidden.shown}, ${reason}. Move the data, or ` +
      `make both the same; \`systemctl edit kvorum\` takes Environment=KVORUM_DATA_DIR=${hidden.value} and ` +
      `ReadWritePaths=${hidden.value}`,
  );
}

/** A node that was started by hand, as root, has closed its directory to the user of a service. */
function isUnreadable(directory: string): boolean {
  try {
    statSync(path.join(directory, MARKER));
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EACCES';
  }
}

export function isDataDirectory(directory: string): boolean {
  // The marker alone may be a config file of the same name.
  return [MARKER, DATABASE].every((name) => existsSync(path.join(directory, name)));
}
