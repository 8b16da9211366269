/** Checks that no other user of this machine can read the secrets and the data of its node. */
import { readdirSync, statSync } from 'node:fs';
import path from 'node:path';

import { openFile } from '../commands/secret.ts';
import { isDataDirectory } from '../start/nested-directory.ts';
import type { Finding } from './checks.ts';

const CHECK = 'modes';

/** Returns nothing if there is no file to check. */
export function checkModes(given: string | undefined, secretFiles: readonly string[]): readonly Finding[] {
  const dataDir = given === undefined ? undefined : findData(given);
  const files = dataDir === undefined ? secretFiles : [dataDir, ...secretFiles];
  if (files.length === 0 || process.platform === 'win32') return [];
  const reader = { uid: dataDir === undefined ? null : userOfNode(dataDir), groups: null };
  const findings = files.flatMap((file): readonly Finding[] => {
    try {
      const open = openFile(file, reader);
      if (open === null) return [];
      const message = `other users can read ${file} (mode ${open.mode})`;
      return [{ check: CHECK, level: 'warn', message, help: open.remedy }];
    } catch (error) {
      const message = `${file}: not checked: ${(error as Error).message}`;
      return [{ check: CHECK, level: 'warn', message, help: 'run the command as the user of the node' }];
    }
  });
  if (findings.length > 0) return findings;
  return [{ check: CHECK, level: 'ok', message: 'no other user can read the files of this node', help: null }];
}

/**
 * Returns the directory that has the node's data. The image sets KVORUM_DATA_DIR to the root of its
 * volume, which Kubernetes opens to all users. An embedded node does not read that variable, and
 * keeps its data in a closed folder of the volume.
 */
function findData(given: string): string {
  if (isDataDirectory(given)) return given;
  try {
    const found = readdirSync(given)
      .map((name) => path.join(given, name))
      .filter(isDataDirectory);
    return found.length === 1 ? found[0]! : given;
  } catch {
    // The check of the directory reports the error.
    return given;
  }
}

/**
 * Returns the owner of the data directory. This command may run as another user, such as root.
 * Null: unknown, for example since a group can write there, as on a volume of Kubernetes.
 */
function userOfNode(dataDir: string): number | null {
  try {
    const { mode, uid } = statSync(dataDir);
    return (mode & 0o022) === 0 ? uid : null;
  } catch {
    // The check of the directory reports the error.
    return null;
  }
}
