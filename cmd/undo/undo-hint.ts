/** Writes the command line that undoes a deletion. */
import { CLIENT_OPTIONS } from '../connection.ts';
import type { KeyEncoding } from '../keys.ts';
import { byteKeyOf } from '../stored-key.ts';
import { flagName } from '../options.ts';
import { printable } from '../output/output.ts';
import { isOwnedKey } from './undo-plan.ts';

export interface Deletion {
  /** Neither `key` nor `prefix`: all keys. */
  readonly key: string | undefined;
  readonly prefix: string | undefined;
  readonly keyEncoding: KeyEncoding;
  readonly revision: number;
}

/** Options that choose the cluster. Without them, the command could reach another cluster. */
const CONNECTION = Object.keys(CLIENT_OPTIONS).filter((option) => option !== 'timeout' && option !== 'output');

/**
 * Returns the command for a POSIX shell; null for keys that an undo leaves alone. `given`: the
 * options of the deletion, as `Invocation` has them.
 */
export function undoHint(deletion: Deletion, given: ReadonlyMap<string, string>): string | null {
  const { key, prefix, keyEncoding, revision } = deletion;
  const name = key ?? prefix;
  const options = ['--revision', String(revision - 1), ...CONNECTION.flatMap((option) => flagOf(option, given))];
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

/** A variable counts too, since it may have been set for the one command. */
function flagOf(option: string, given: ReadonlyMap<string, string>): string[] {
  const text = /^(?:--[a-z-]+|KVORUM_\w+): "(.*)"$/su.exec(given.get(option) ?? '')?.[1];
  return text === undefined ? [] : [flagName(option), text];
}

function commandLine(words: readonly string[]): string {
  const quoted = words.map((word) => (/^[\w@%+:,./-]+$/u.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`));
  return `kvorum undo ${quoted.join(' ')}`;
}
