/**
 * Makes a command that a message advises work as it is printed.
 *
 * After `kvorum doctor --endpoints 10.0.0.1:7101`, a bare `kvorum member remove n3` would call the
 * default endpoints, and so the local cluster. The advice therefore repeats the options that chose
 * the cluster.
 */
import { CLIENT_OPTIONS } from '../requests/connection.ts';
import { flagName } from '../parsing/options.ts';

const CONNECTION = Object.keys(CLIENT_OPTIONS).filter((option) => option !== 'timeout' && option !== 'output');

/** A command in backquotes that calls a cluster. Other commands work on files. */
const CALL =
  /`kvorum (?:access|counter|doctor|lease|member|shards|snapshot (?:save|confirm)|status|upgrade)\b[^`]*(?=`)/gu;

/**
 * Returns the flags that reach the same cluster. `given`: the options as `Invocation` has them. A
 * variable counts too, since it may have been set for the one command.
 */
export function connectionFlags(given: ReadonlyMap<string, string>): string[] {
  return CONNECTION.flatMap((option) => {
    const text = /^(?:--[a-z-]+|KVORUM_\w+): "(.*)"$/su.exec(given.get(option) ?? '')?.[1];
    return text === undefined ? [] : [flagName(option), text];
  });
}

/** Adds flags to each command of `advice` that calls a cluster. */
export function withFlags(advice: string, flags: readonly string[]): string {
  return flags.length === 0 ? advice : advice.replaceAll(CALL, (command) => `${command} ${shellWords(flags)}`);
}

/** Joins words for a POSIX shell. */
export function shellWords(words: readonly string[]): string {
  return words.map((word) => (/^[\w@%+:,./-]+$/u.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`)).join(' ');
}
