/**
 * LogFiles is the interface to files that only grow: those of the log, and the value files. One
 * implementation is the disk (`disk-log-files.ts`), the other one is in memory and loses or tears
 * writes when a test asks for it (`memory-log-files.ts`).
 */

export interface LogFileName {
  /** Files have consecutive numbers. */
  readonly number: number;
  /**
   * Random number that begins each record of the file. It is part of the name, so a scan finds the
   * records behind damage, and no value of a user can look like one. 0 for a value file.
   */
  readonly mark: number;
}

/** Returns the name of the file in its directory: number and mark, both in hexadecimal. */
export function fileName({ number, mark }: LogFileName): string {
  return `${hex(number)}-${hex(mark)}.log`;
}

/** Kind of files on disk. */
export interface FileKind {
  readonly nameOf: (file: LogFileName) => string;
  /** Matches the names, with groups for the number and perhaps the mark. */
  readonly pattern: RegExp;
  /** Files that are open at a time. */
  readonly maxOpen: number;
  /** Callers wait for each write, so it must not wait for a busy thread pool. */
  readonly isUrgent: boolean;
}

/** The open files are the newest ones, and some that followers read. */
export const LOG_FILES: FileKind = {
  nameOf: fileName,
  pattern: /^([\da-f]{8,})-([\da-f]{8})\.log$/,
  maxOpen: 8,
  isUrgent: true,
};

/** Opening a further file costs about as much as reading a record. */
export const VALUE_FILES: FileKind = {
  nameOf: ({ number }) => `${hex(number)}.val`,
  pattern: /^([\da-f]{8})\.val$/,
  maxOpen: 32,
  isUrgent: false,
};

function hex(number: number): string {
  return number.toString(16).padStart(8, '0');
}

export interface LogFiles {
  /** Returns all files in the order of their numbers. */
  list(): Promise<readonly LogFileName[]>;
  size(file: LogFileName): Promise<number>;
  /**
   * Reads from an offset on, until `into` is full or earlier. Resolves with the number of bytes,
   * which is 0 at the end of the file.
   */
  readPart(file: LogFileName, at: number, into: Uint8Array): Promise<number>;
  /** Reads part of a file. Throws if the disk cannot read it. */
  read(file: LogFileName, at: number, length: number): Uint8Array;
  /** Creates an empty file that survives a power failure. */
  create(file: LogFileName): Promise<void>;
  /**
   * Writes the parts one after the other from `at` on, and calls back when they are on disk.
   * Creates the file if `at` is 0. The caller waits for the callback before the next write. Calls
   * `callback` exactly once, never before this returns.
   */
  write(file: LogFileName, at: number, parts: readonly Uint8Array[], callback: (error: Error | null) => void): void;
  /**
   * Writes these bytes once more, where they were read from. The system may have them in memory
   * only: because the process died between write and sync, or because a sync has failed.
   */
  rewrite(file: LogFileName, at: number, bytes: Uint8Array): Promise<void>;
  /** Cuts a file off after `length` bytes, also for a power failure. */
  truncate(file: LogFileName, length: number): Promise<void>;
  /** Deletes all files, also for a power failure. */
  clear(): Promise<void>;
  /** Deletes a file that is not needed any more. It may be back after a power failure. */
  remove(file: LogFileName): void;
  close(): Promise<void>;
}
