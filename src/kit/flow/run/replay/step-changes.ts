/** Options of a step for changed code. The console reads this type, so the file imports nothing. */

/** Changes of a step, wait or sleep for the runs that were begun with earlier code. */
export interface StepChanges {
  /**
   * Earlier name of the step. The journal and the idempotency key keep it, also in new runs. For a
   * wait or sleep, its earlier name in the journal, such as `sleep/2` or `wait/packed/1`.
   */
  readonly was?: string | undefined;
  /**
   * The call is new. Runs that are past it execute it now (`run`), or leave it out and get the
   * result undefined (`skip`), up to 10 s later.
   */
  readonly added?: 'run' | 'skip' | undefined;
}
