/** Warns the operator who is about to start a restored cluster with another secret. */
import { accessSync, constants, statSync } from 'node:fs';

import { messageOf } from '../../src/errors.ts';
import type { BackupSecret } from '../../src/node/backup/backup-secret.ts';
import type { Invocation } from '../command.ts';
import { readSecret } from '../commands/secret.ts';
import { option, type Options } from '../parsing/options.ts';
import { filePath, type Parse, type ParseContext } from '../parsing/parse.ts';

/** A config file with an empty `secretFile` must not stop a restore. */
const optionalPath: Parse<string | undefined> = Object.assign(
  (text: string, context: ParseContext) => (text.trim() === '' ? undefined : filePath(text, context)),
  { files: true as const },
);

export const COMPARED_SECRET_OPTION = {
  secretFile: option({
    flags: '--secret-file <file>',
    description: 'warn if the backup was made under another secret than this one, or than KVORUM_SECRET',
    parse: optionalPath,
    fallback: undefined,
  }),
} satisfies Options;

/**
 * Returns the secret to compare, or undefined. The file that a node's variables or config file name
 * may be a pipe, or private to that node, so only the flag insists on its file.
 */
export function comparedSecret({
  values: { secretFile },
  given,
}: Pick<Invocation<typeof COMPARED_SECRET_OPTION>, 'values' | 'given'>): string | undefined {
  const isOptional = secretFile !== undefined && given.get('secretFile')?.startsWith('--secret-file') !== true;
  return isOptional && !isReadableFile(secretFile) ? undefined : readSecret(secretFile, process.env);
}

function isReadableFile(file: string): boolean {
  try {
    accessSync(file, constants.R_OK);
    return statSync(file).isFile();
  } catch {
    return false;
  }
}

/** Never rejects, because a restore needs no secret, and its file may be installed later. */
export async function warnOfOtherSecret(backup: BackupSecret, secret: () => string | undefined): Promise<void> {
  if (backup.secretFingerprint === undefined) return;
  const { otherSecretWarning } = await import('../../src/node/backup/backup-secret.ts');
  const { secretsIn } = await import('../../src/node/options/secrets.ts');
  try {
    const text = secret();
    const warning = text === undefined ? null : otherSecretWarning(backup, secretsIn(text));
    if (warning !== null) console.error(`kvorum: warning: ${warning}`);
  } catch (error) {
    console.error(`kvorum: warning: cannot compare the secret with that of the backup: ${messageOf(error)}`);
  }
}
