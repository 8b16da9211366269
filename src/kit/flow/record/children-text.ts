/** Words for the children of a call, for the command line and the console. */
import type { ChildrenDescription } from '../stored/run-description.ts';

/** For example `100 children: 97 succeeded, 3 failed`. */
export function childrenText({ count, succeeded, failed = 0 }: ChildrenDescription): string {
  const all = `${count} ${count === 1 ? 'child' : 'children'}`;
  if (succeeded === undefined) return all;
  const left = count - succeeded - failed;
  return `${all}: ${succeeded} succeeded, ${failed} failed${left === 0 ? '' : `, ${left} not started`}`;
}
