/** Refuses a file with a secret if every user of the machine can read it. */
import { existsSync, realpathSync, statSync } from 'node:fs';
import { dirname } from 'node:path';

import { KvorumError } from '../../../errors.ts';

const READ_BY_OTHERS = 0o004;
const ENTER_BY_OTHERS = 0o001;

/** Throws ERR_CONFIG. A file that cannot be reached passes, because its reader reports that. */
export function refusePublicFile(file: string): void {
  // On Windows, the mode says nothing about access.
  if (process.platform === 'win32' || !existsSync(file)) return;
  const stats = statSync(file);
  if (!stats.isFile() || (stats.mode & READ_BY_OTHERS) === 0 || !canOthersEnter(dirname(realpathSync(file)))) return;
  const remedy = `${stats.uid === process.getuid?.() ? '' : `chown ${process.getuid?.()} ${file} && `}chmod go= ${file}`;
  throw new KvorumError(
    'ERR_CONFIG',
    `all users of this machine can read the secret in ${file} (mode ${(stats.mode & 0o777).toString(8)}): run ` +
      `\`${remedy}\`. On Kubernetes, give its volume defaultMode: 0440, and the pod an fsGroup`,
  );
}

function canOthersEnter(folder: string): boolean {
  const parent = dirname(folder);
  return (statSync(folder).mode & ENTER_BY_OTHERS) !== 0 && (parent === folder || canOthersEnter(parent));
}
