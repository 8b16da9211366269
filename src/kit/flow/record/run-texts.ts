/** Words for the children, tags and progress of a run, for the command line and the console. */
import type { ChildrenDescription, RunSummary } from '../stored/run-description.ts';

/** For example `100 children: 97 succeeded, 3 failed`. */
export function childrenText({
  count,
  ended,
  succeeded,
  failed = 0,
}: Omit<ChildrenDescription, 'flow' | 'ids'>): string {
  const all = `${count} ${count === 1 ? 'child' : 'children'}`;
  if (succeeded === undefined) return ended === undefined ? all : `${all}: ${ended} ended`;
  const left = count - succeeded - failed;
  return `${all}: ${succeeded} succeeded, ${failed} failed${left === 0 ? '' : `, ${left} not started`}`;
}

/** For example `seller=42 plan=pro`. Null without tags. */
export function tagsText({ tags = {} }: Pick<RunSummary, 'tags'>): string | null {
  return (
    Object.entries(tags)
      .map((tag) => tag.join('='))
      .join(' ') || null
  );
}

/** For example `{"phase":"pay"} 100 children: 40 ended`. Null if the run has neither. */
export function progressText({ progress, children }: Pick<RunSummary, 'progress' | 'children'>): string | null {
  return [JSON.stringify(progress), children && childrenText(children)].join(' ').trim() || null;
}
