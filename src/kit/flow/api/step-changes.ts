/** Options of a step for changed code. The console reads this type, so the file imports nothing. */

/** Changes of a step, wait or sleep for the runs that were begun with earlier code. */
export interface StepChanges {
  /**
   * Earlier name of the step. The journal and the idempotency key keep it, also in new runs. For a
   * wait or sleep, its earlier name in the journal, such as `sleep/2` or `wait/packed/1`.
   */
  readonly was?: string | undefined;
  /**
   * The call is new. A run that is already past it executes it in its next replay (`run`), or
   * leaves it out and gets the result undefined (`skip`). A skip can delay that replay by 10 s.
   */
  readonly added?: 'run' | 'skip' | undefined;
}
