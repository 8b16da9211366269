/** Data of the cluster that arrives by itself, in one stream for the whole tab. */
import { computed, signal } from '@preact/signals';

import type { ServerSentEvent } from '../../src/client/transport/event-stream.ts';
import { KvorumError } from '../../src/errors.ts';
import { Connection } from '../net/connection.ts';
import { mergeEvents } from '../state/activity.ts';
import { statusOf } from '../state/cluster-status.ts';
import { addSample, progressOf } from '../state/progress.ts';
import type { Progress, Sample } from '../state/progress.ts';
import { withQuery } from '../state/key-path.ts';
import { logPositionOf, mergeStats } from '../state/stats.ts';
import type { AllSeries, StatsFrame } from '../state/stats.ts';
import type { Cluster, ClusterEvent, LockList, ServiceList, ServiceSummary } from '../state/types.ts';
import { storedToken } from './token.ts';

type ContendedLocks = Pick<LockList, 'locks' | 'totals'>;

interface EventNews {
  readonly events: readonly ClusterEvent[];
}

export const connection = new Connection(new URL('.', location.href).href, storedToken());

export const cluster = signal<Cluster | null>(null);
/** Time of the last news from any member, ms since the epoch. */
export const heardAt = signal(0);
export const series = signal<AllSeries>(new Map());
/** Time of the last measurements, by the clock of the member that sent them. */
export const statsAt = signal(0);
/** Lead of that clock over the one of this browser, ms. */
let clockLeadMs = 0;
const samples = signal<readonly Sample[]>([]);
export const events = signal<readonly ClusterEvent[] | null>(null);
export const services = signal<readonly ServiceSummary[] | null>(null);
export const locks = signal<ContendedLocks | null>(null);
/** The cluster wants a token, or refuses the present one. */
export const needsToken = signal(false);
/** Permission that the present caller lacks for this page; null if that is not the reason. */
export const missingPermission = signal<string | null>(null);
/** The stream is silent, although the members are measured every second. */
export const isSilent = signal(false);
/** Grows whenever the store may have changed: lists on the screen are then read again. */
export const changes = signal(0);

/** Time of the cluster, ms since the epoch. The clock of the browser may be wrong. */
export function clusterNow(): number {
  return Date.now() + clockLeadMs;
}

/** Progress of each member in the log, by name. */
export const progress = computed<ReadonlyMap<string, Progress>>(() => {
  const { leader = null, members = [] } = cluster.value ?? {};
  if (leader === null) return new Map();
  const known = members.map(({ name }) => [name, progressOf(samples.value, name, leader)] as const);
  return new Map(known.filter((entry): entry is readonly [string, Progress] => entry[1] !== null));
});

export const status = computed(() => {
  if (cluster.value === null) return null;
  const learners = cluster.value.members.filter(
    ({ role, health, isGone }) => role === 'learner' && !isGone && health !== 'unreachable',
  );
  const late = learners.filter(({ name }) => (progress.value.get(name)?.lag ?? 0) > 0);
  return statusOf(
    cluster.value,
    late.map(({ name }) => name),
  );
});

const TOPICS = 'cluster,stats,events,locks,services';
/** Pause before a failed stream is opened again, ms. */
const RETRY_MS = 2000;
/** Time until a hidden tab closes its stream: a browser has six connections to one address. */
const HIDDEN_MS = 10_000;

/** Time without measurements after which the data is old, ms. */
const SILENT_MS = 5000;
let silence: ReturnType<typeof setTimeout> | undefined;

function expectNews(): void {
  clearTimeout(silence);
  isSilent.value = false;
  silence = setTimeout(() => {
    isSilent.value = true;
  }, SILENT_MS);
}

/** Follows the cluster while the tab is visible and its token is accepted. */
export function start(): void {
  let ending: AbortController | null = null;
  let hiding: ReturnType<typeof setTimeout> | undefined;
  const stop = (): void => {
    clearTimeout(silence);
    ending?.abort();
    ending = null;
  };
  const update = (): void => {
    clearTimeout(hiding);
    if (needsToken.value) {
      stop();
      return;
    }
    // A tab that was opened in the background has no stream yet.
    if (document.hidden) {
      hiding = setTimeout(stop, HIDDEN_MS);
      return;
    }
    changes.value++;
    if (ending !== null) return;
    ending = new AbortController();
    expectNews();
    void follow(ending.signal);
  };
  document.addEventListener('visibilitychange', update);
  cluster.subscribe((now) => {
    if (now === null) return;
    connection.setMembers(now.members);
    returnHome();
  });
  needsToken.subscribe(update);
}

/** Goes back to the node that served the page, when it is alive again. */
function returnHome(): void {
  const home = cluster.value?.members.find(({ name }) => name === connection.homeName);
  // The next request shows whether that node is ready.
  if (home?.health === 'alive' && connection.goHome()) changes.value++;
}

async function follow(signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    try {
      await connection.follow(`/v1/feed?topics=${TOPICS}`, take, signal);
    } catch (error) {
      if (KvorumError.is(error, 'ERR_UNAUTHENTICATED')) needsToken.value = true;
      else if (KvorumError.is(error, 'ERR_FORBIDDEN')) {
        missingPermission.value = error.message;
        needsToken.value = true;
      } else {
        if (!connection.needsSignIn.value) reportError(error);
        await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    }
  }
}

function take({ event, data }: ServerSentEvent): void {
  heardAt.value = Date.now();
  expectNews();
  const body: unknown = JSON.parse(data);
  if (event === 'stats') {
    takeStats(body as StatsFrame);
    return;
  }
  changes.value++;
  if (event === 'cluster') cluster.value = body as Cluster;
  else if (event === 'events') {
    takeEvents(body as EventNews);
    // The marks in the charts, and the times since which members are unreachable.
    for (const kind of ['leader', 'member']) void readEvents(kind);
  } else if (event === 'services') {
    services.value = (body as ServiceList).services;
  } else if (event === 'locks') locks.value = body as ContendedLocks;
}

function takeEvents({ events: added }: EventNews): void {
  events.value = mergeEvents(events.value ?? [], added);
}

/** Kinds whose older events were read. */
const readKinds = new Set<string | undefined>();

/**
 * Reads the events that a member has, once for each kind. A stream begins with the last events of
 * all kinds together. `kind`: undefined for all.
 */
export async function readEvents(kind?: string): Promise<void> {
  if (readKinds.has(kind)) return;
  readKinds.add(kind);
  try {
    takeEvents((await connection.call<EventNews>({ method: 'GET', path: withQuery('/v1/events', { kind }) })).data);
  } catch (error) {
    readKinds.delete(kind);
    if (!KvorumError.is(error)) throw error;
  }
}

/** Log position in the last measurements. */
let logPosition: number | null = null;

function takeStats(frame: StatsFrame): void {
  const position = logPositionOf(frame, cluster.value?.name ?? null);
  if (position !== logPosition) changes.value++;
  logPosition = position;
  series.value = mergeStats(series.value, frame);
  samples.value = addSample(samples.value, frame);
  statsAt.value = frame.timeMs;
  clockLeadMs = frame.timeMs - Date.now();
  returnHome();
}
