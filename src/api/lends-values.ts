/**
 * Marks a list whose caller encodes the values at once, and neither changes nor keeps them. The
 * values may then be views of the node's cache instead of copies. A view stays correct however long
 * it is kept, but it keeps 64 KiB of the cache that no budget counts.
 */

/** It is a symbol, because it is no part of the public options. */
export const LENDS_VALUES = Symbol('lendsValues');
