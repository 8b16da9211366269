/** All intended differences between etcd and Kvorum. docs/etcd.md explains them to users. */

export interface Difference {
  /** Name of the case that shows the difference. The comparison fails if the case does not. */
  readonly case: string;
  /** Patterns for the JSON of the two outcomes of a step. */
  readonly etcd: RegExp;
  readonly kvorum: RegExp;
  readonly reason: string;
}

export const DIFFERENCES: readonly Difference[] = [];
