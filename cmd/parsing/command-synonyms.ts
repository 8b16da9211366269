/** Finds the command that a user means by the name that it has in another tool. */

/** Names of one command. Commander's own suggestions go by spelling, and offer `get` for `set`. */
const SYNONYMS: readonly (readonly string[])[] = [
  ['put', 'set', 'write'],
  ['get', 'show', 'read', 'cat'],
  ['del', 'delete', 'remove', 'revoke', 'rm'],
  ['undo', 'undelete', 'revert', 'rollback'],
  ['ls', 'list', 'keys', 'scan'],
  ['start', 'serve', 'server'],
  ['status', 'health', 'info'],
  ['snapshot', 'backup'],
  ['usage', 'du', 'top'],
];

/** Returns the one of `names` that means the same as `typed`; undefined for none. */
export function synonymOf(typed: string, names: readonly string[]): string | undefined {
  return SYNONYMS.find((group) => group.includes(typed.toLowerCase()))?.find((name) => names.includes(name));
}
