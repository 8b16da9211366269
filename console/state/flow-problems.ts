/** Problems of the services that use `kvorum/kit`: held and stuck runs, and parked events. */
import { haltOf, ServiceKeys } from '../../src/kit/browser-tools.ts';
import { count, counted } from './format.ts';
import { parsedRecord, SERVICES_QUERY, servicesOf, visitRecords } from './run-records.ts';
import type { ListKeys } from './types.ts';

export interface ServiceProblems {
  readonly service: string;
  /** Runs that work, or wait until a time. */
  readonly active: number;
  readonly held: number;
  readonly stuck: number;
  readonly parked: number;
}

/** Limits the requests of one read. */
export const MOST_SERVICES = 50;
/** Limits the search in one service. This is enough for 10,000 unfinished runs. */
const MOST_PAGES = 20;

export async function readProblems(list: ListKeys): Promise<readonly ServiceProblems[]> {
  const services = servicesOf(await list(SERVICES_QUERY)).slice(0, MOST_SERVICES);
  return await Promise.all(services.map((service) => problemsOf(list, service)));
}

async function problemsOf(list: ListKeys, service: string): Promise<ServiceProblems> {
  const keys = new ServiceKeys(service);
  const countOf = async (prefix: string): Promise<number> => (await list({ prefix, countOnly: 'true' })).count;
  // A run that works or waits until a time has one timer, and so has a held or stuck run.
  const [active, parked] = await Promise.all([countOf(keys.allTimers), countOf(keys.allParked)]);
  const problems = { service, active, parked, held: 0, stuck: 0 };
  if (active === 0) return problems;
  await visitRecords(list, keys.allRuns, { keysOnly: false, maxPages: MOST_PAGES }, ({ value }) => {
    const { stuck }: { readonly stuck?: unknown } = parsedRecord(value) ?? {};
    if (typeof stuck === 'string') problems[haltOf({ stuck })!.state]++;
  });
  return problems;
}

export function sumOf(
  services: readonly ServiceProblems[],
  ...kinds: readonly Exclude<keyof ServiceProblems, 'service'>[]
): number {
  return services.reduce((sum, each) => kinds.reduce((more, kind) => more + each[kind], sum), 0);
}

/** Returns the service with the most runs that need help; else with parked events, or with work. */
export function mostUrgent(services: readonly ServiceProblems[]): string | undefined {
  return services.toSorted(
    (a, b) => b.held + b.stuck - a.held - a.stuck || b.parked - a.parked || b.active - a.active,
  )[0]?.service;
}

/** `2 held runs, 1 stuck run, 3 parked events`; empty without a problem. */
export function problemsText(services: readonly ServiceProblems[]): string {
  const kinds = [
    ['held', 'held run'],
    ['stuck', 'stuck run'],
    ['parked', 'parked event'],
  ] as const;
  return kinds
    .flatMap(([kind, name]) => (sumOf(services, kind) === 0 ? [] : counted(sumOf(services, kind), name)))
    .join(', ');
}

/** Heading of the overview in place of "Cluster healthy"; null if no run needs help. */
export function problemsHeading(services: readonly ServiceProblems[]): string | null {
  const runs = sumOf(services, 'held', 'stuck');
  return runs === 0 ? null : `${count(runs)} ${runs === 1 ? 'run needs' : 'runs need'} help`;
}
