/** Words for events, their order, and the filters of the page Activity. */
import { addressOf, addressOfParts } from './address.ts';
import { dayOf } from './format.ts';
import { ownerText, visibleName } from './text.ts';
import type { ClusterEvent } from './types.ts';

export interface EventLine {
  /** In bold, before `text`; '' for none. */
  readonly subject: string;
  readonly text: string;
  readonly note: string | null;
  readonly href: string | null;
  readonly tone: 'plain' | 'warn' | 'bad';
}

export const FILTERS = { leader: 'Leaders', member: 'Members', service: 'Services', lock: 'Locks' } as const;

export function lineOf({ kind, subject, detail }: ClusterEvent): EventLine {
  const text = (name: string): string | null => {
    const value = detail[name];
    return typeof value === 'string' && value !== ''
      ? visibleName(value)
      : typeof value === 'number'
        ? String(value)
        : null;
  };
  const change = text('change') ?? '';
  const plain = { subject: visibleName(subject), note: null, href: null, tone: 'plain' } as const;
  if (kind === 'leader') {
    if (change !== 'elected' || subject === '') {
      return { ...plain, subject: '', text: 'No leader', tone: 'bad', note: null };
    }
    const took = Number(detail['tookMs'] ?? 0);
    const time = took > 0 ? ` in ${(took / 1000).toFixed(2)} s` : '';
    const href = addressOf('members', subject);
    return { ...plain, text: `elected leader${time}`, note: `term ${text('term') ?? ''}`, href };
  }
  if (kind === 'member') {
    const by = text('by');
    return {
      ...plain,
      text: MEMBER_TEXTS[change] ?? (change === 'joined' ? `joined as ${text('role') ?? 'member'}` : change),
      note: by === null ? text('reason') : `reported by ${by}`,
      href: addressOf('members', subject),
      tone: change === 'unreachable' ? 'warn' : 'plain',
    };
  }
  if (kind === 'service') {
    const names = [detail['service'], detail['instance']].map(String);
    return { ...plain, ...serviceText(change, text), href: addressOfParts('services', names) };
  }
  const owner = ownerText(detail['owner']);
  const isElection = detail['type'] === 'election';
  return {
    ...plain,
    ...(change === 'broken'
      ? { text: `broken${owner && `, taken from ${owner}`}`, tone: 'warn' }
      : { text: `granted${owner && ` to ${owner}`}` }),
    href: addressOf(isElection ? 'elections' : 'locks', subject),
  };
}

const MEMBER_TEXTS: Readonly<Record<string, string>> = {
  promoted: 'promoted to voter',
  demoted: 'demoted to learner',
  removed: 'removed',
  unreachable: 'unreachable',
  reachable: 'reachable again',
  stopped: 'stopped',
};

function serviceText(
  change: string,
  field: (name: string) => string | null,
): Pick<EventLine, 'text' | 'note' | 'tone'> {
  const version = field('version');
  if (change === 'updated')
    return { text: `updated${version === null ? '' : ` to ${version}`}`, note: null, tone: 'plain' };
  if (change !== 'status') return { text: change, note: version === null ? null : `version ${version}`, tone: 'plain' };
  const status = field('status') ?? '';
  const note = field('note');
  if (status === 'warning' && note === 'draining') return { text: 'started draining', note: null, tone: 'plain' };
  return { text: status, note, tone: status === 'critical' ? 'bad' : status === 'warning' ? 'warn' : 'plain' };
}

/** Events of each kind that the page keeps: a busy lock does not push out the last election. */
const MAX_EVENTS = 500;

/** Adds events, newest first, each once, whichever nodes have recorded them. */
export function mergeEvents(before: readonly ClusterEvent[], added: readonly ClusterEvent[]): readonly ClusterEvent[] {
  const known = new Set(before.map(({ key }) => key));
  const fresh = added.filter(({ key }) => !known.has(key));
  if (fresh.length === 0) return before;
  const counts = new Map<string, number>();
  return [...fresh, ...before]
    .toSorted((a, b) => b.id - a.id)
    .filter(({ kind }) => {
      const count = (counts.get(kind) ?? 0) + 1;
      counts.set(kind, count);
      return count <= MAX_EVENTS;
    });
}

export interface Day {
  readonly title: string;
  readonly events: readonly ClusterEvent[];
}

export function byDay(events: readonly ClusterEvent[], now: number): readonly Day[] {
  const days = new Map<string, ClusterEvent[]>();
  for (const event of events) {
    const title = dayOf(event.timeMs, now);
    const day = days.get(title);
    if (day === undefined) days.set(title, [event]);
    else day.push(event);
  }
  return [...days].map(([title, list]) => ({ title, events: list }));
}
