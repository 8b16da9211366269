/** Writes the command line that undoes a deletion. */
import { connectionFlags, shellWords } from '../output/advised-command.ts';
import type { KeyEncoding } from '../parsing/keys.ts';
import { byteKeyOf } from '../parsing/stored-key.ts';
import { printable } from '../output/output.ts';
import { isOwnedKey } from './undo-plan.ts';

export interface Deletion {
  /** Neither `key` nor `prefix`: all keys. */
  readonly key: string | undefined;
  readonly prefix: string | undefined;
  readonly keyEncoding: KeyEncoding;
  /** First revision that the undo takes back. */
  readonly revision: number;
}

/**
 * Returns the command for a POSIX shell; null for keys that an undo leaves alone. `given`: the
 * options of the deletion, as `Invocation` has them.
 */
export function undoHint(deletion: Deletion, given: ReadonlyMap<string, string>): string | null {
  const { key, prefix, keyEncoding, revision } = deletion;
  const name = key ?? prefix;
  const options = ['--revision', String(revision - 1), ...connectionFlags(given)];
  if (name === undefined) return commandLine(['--all', ...options]);
  const named = byteKeyOf(name, keyEncoding);
  if (isOwnedKey(named)) return null;
  // Control characters would not survive a copy from the terminal.
  const isText = keyEncoding === 'utf8' && printable(name) === name;
  const word = isText ? name : Buffer.from(named, 'latin1').toString('base64url');
  if (!isText) options.push('--key-encoding', 'base64url');
  if (key === undefined) return commandLine(['--prefix', word, ...options]);
  return commandLine(word.startsWith('-') ? [...options, '--', word] : [word, ...options]);
}

function commandLine(words: readonly string[]): string {
  return `kvorum undo ${shellWords(words)}`;
}
