/**
 * With a database, a restore excuses nothing that a crash would not. While this is false, worlds
 * with a restore have no decisions that may come out differently, and excuse lost cancels.
 */
export const RESTORE_IS_LIKE_CRASH: boolean = false;
