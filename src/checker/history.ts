/**
 * The recorded calls and results of clients, in the format that the simulator, the fault lab and
 * external recordings share.
 */

/**
 * One operation of one client. Times are in any monotonic unit, the same for all clients. Equal
 * times count as overlapping, except within one client, so use a fine clock or a counter. Write
 * null for no input or output.
 */
export interface HistoryOperation {
  /**
   * The client. It has one open operation at a time, apart from earlier ones that never returned.
   */
  readonly client: number | string;
  /** `get`, `put`, `cas`, `append`, `delete`, …, as defined by the model. */
  readonly op: string;
  readonly key: string;
  readonly input: unknown;
  /** Result of a successful operation; ignored otherwise. */
  readonly output: unknown;
  readonly call: number;
  /**
   * Null if there was no answer. The operation may have happened at any time after `call`, or
   * never.
   */
  readonly return: number | null;
  /** True if the operation certainly did not happen. */
  readonly fail?: boolean;
}
