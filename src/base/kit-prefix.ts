/** Prefix of all keys of the kit. `kvorum del` and `undo` need it without loading the kit. */
export const KIT_PREFIX = 'kit/';
