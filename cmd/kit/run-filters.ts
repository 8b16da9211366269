/** Options that select runs, for `kvorum kit runs` and for the repairs of several runs. */
import type { RunFilter } from '../../src/kit/tools.ts';
import { UsageError } from '../exit.ts';
import { option, type Option, type Options, type Values } from '../parsing/options.ts';
import { text, timeOrAge, type Parse, type TimeOrAge } from '../parsing/parse.ts';
import { nameOption } from './kit-client.ts';

export function callOption<T>(flags: string, description: string, parse: Parse<T>): Option<T | undefined> {
  return option({ flags, description, parse, fallback: undefined, callOnly: true });
}

/** `event`: what `--since` and `--until` concern. `group`: heading in the help. */
export function filterOptions(event: 'started' | 'ended', group: string) {
  return {
    flow: { ...callOption('--flow <name>', 'the runs of this flow', text), group },
    tag: { ...nameOption('--tag <name=value>', 'the runs with this tag; may be repeated'), group },
    idPrefix: { ...callOption('--id-prefix <text>', 'the runs whose id begins with this text', text), group },
    since: {
      ...callOption(
        '--since <time>',
        `the runs that have ${event} since this time, or within an age such as 1h`,
        timeOrAge,
      ),
      group,
    },
    until: { ...callOption('--until <time>', `the runs that have ${event} before this time or age`, timeOrAge), group },
  } satisfies Options;
}

export type FilterValues = Values<ReturnType<typeof filterOptions>> & Pick<RunFilter, 'state'>;

/** Whether a filter other than `--flow` is given. */
export function isNarrowed({ state, tag, idPrefix, since, until }: FilterValues): boolean {
  return tag.length > 0 || (state ?? idPrefix ?? since ?? until) !== undefined;
}

export async function filterOf({ flow, state, tag, idPrefix, since, until }: FilterValues): Promise<RunFilter> {
  const { checkTagFilter } = await import('../../src/kit/tools.ts');
  const tags = new Map<string, string>();
  for (const pair of tag) {
    const [, name, value] = /^([^=]+)=(.*)$/su.exec(pair) ?? [];
    if (name === undefined) throw new UsageError('--tag must be NAME=VALUE, for example seller=42');
    if (tags.getOrInsert(name, value!) !== value)
      throw new UsageError('--tag names one tag with two values, but a run has only one');
  }
  const now = Date.now();
  const timeOf = (time: TimeOrAge | undefined): number | undefined =>
    typeof time === 'object' ? Math.max(0, Math.ceil(now - time.agoMs)) : time;
  const wanted = tags.size === 0 ? undefined : checkTagFilter(Object.fromEntries(tags));
  return { flow, state, tags: wanted, idPrefix, since: timeOf(since), until: timeOf(until) };
}
