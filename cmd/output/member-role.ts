/** The role of a member, as tables show it. */
import type { Member } from './cluster-view.ts';

/** With the option `voters`, a learner may be a `spare`, or `gone`. */
export function shownRole({ role, isSpare, isGone }: Pick<Member, 'role' | 'isSpare' | 'isGone'>): string {
  if (isGone === true) return 'gone';
  return isSpare === true ? 'spare' : role;
}
