/** Types of the place of backups. backup/repository/ implements them for folders and buckets. */

export interface BucketAddress {
  readonly bucket: string;
  /** Key of an object, or a prefix. It has no slash at its ends. */
  readonly key: string;
}

/** A file that is being written. It appears under its name only when it is complete. */
export interface SnapshotTarget {
  write(bytes: Uint8Array): Promise<void>;
  /** The snapshot is complete and undamaged. */
  finish(): Promise<void>;
  discard(): Promise<void>;
}

/** Incomplete file whose writer was interrupted, or is still writing. */
export interface Leftover {
  readonly name: string;
  discard(): Promise<void>;
}

/** Methods reject with errors of `failure`. */
export interface Repository {
  /** Returns the path or URL of a file, or of the repository itself for ''. */
  addressOf(name: string): string;
  /** Names of the files, without those in folders below. */
  list(): AsyncIterable<string>;
  read(name: string): AsyncIterable<Uint8Array>;
  /** `isUrgent`: the upload may take more memory, to end sooner. */
  create(name: string, isUrgent?: boolean): Promise<SnapshotTarget>;
  delete(name: string): Promise<void>;
  leftovers(): AsyncIterable<Leftover>;
  /** Whether the files are on the file system of the member's data. Only a folder can be. */
  isOnDataDisk?(): Promise<boolean>;
}

export type OpenRepository = (
  at: string | BucketAddress,
  signal: AbortSignal,
  dataDir?: string,
  timeLeftMs?: () => number,
) => Promise<Repository>;
