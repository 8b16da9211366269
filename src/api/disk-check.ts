/**
 * The part of a node that checks its files for `kvorum doctor --deep`. Agents do not have it: they
 * have no data.
 */
import type { CallOptions } from './calls.ts';

export interface DiskCheckReport {
  /** Bytes read so far. */
  readonly bytes: number;
  /** Bytes of all files. It can grow, because the node goes on writing. */
  readonly totalBytes: number;
  /** Records read so far. */
  readonly records: number;
  /** Damage so far: the file, the offset and the reason. */
  readonly damage: readonly string[];
  /** This is the last report. */
  readonly done: boolean;
}

export interface DiskCheck {
  /** About one report a second. The node reads its disk while a consumer waits for the next one. */
  readonly reports: AsyncIterable<DiskCheckReport>;
  /** Ends the check. Must be called at the end, whether or not all reports were read. */
  close(): void;
}

export interface DiskCheckSource {
  /** Rejects with ERR_OVERLOADED if a check is running already. */
  checkDisk(options?: CallOptions): Promise<DiskCheck>;
}

export function checksDisk(node: object): node is DiskCheckSource {
  return 'checkDisk' in node && typeof node.checkDisk === 'function';
}
