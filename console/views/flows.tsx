/** Flows of services that use `kvorum/kit`: unfinished runs, and events that were not processed. */
import { useEffect, useRef, useState } from 'preact/hooks';
import type { JSX } from 'preact';

import { KvorumError } from '../../src/errors.ts';
import { ServiceKeys } from '../../src/kit/keys.ts';
import { address } from '../address-bar.ts';
import { readerOf, staleList } from '../net/kit-client.ts';
import { Age, Empty, isCurrent, Loading, Name, Problem, Time } from '../parts/basics.tsx';
import { HeldTable } from '../parts/held-table.tsx';
import { RunState, STATES, useOwners } from '../parts/run-state.tsx';
import { flowProblems } from '../parts/use-flow-problems.ts';
import { useLoad } from '../parts/use-load.ts';
import { addressOfParts, decodeText } from '../state/address.ts';
import { mostUrgent, problemsText, sumOf } from '../state/flow-problems.ts';
import { count, counted } from '../state/format.ts';
import { withQuery } from '../state/key-path.ts';
import { pauseAfter } from '../state/read-pause.ts';
import {
  declaredFlows,
  lastStep,
  mergeRuns,
  runsOf,
  searchRuns,
  SERVICES_QUERY,
  servicesOf,
  withMissingFlow,
} from '../state/runs.ts';
import type { Run, RunSearch } from '../state/runs.ts';
import type { EntryList, KeyList } from '../state/types.ts';
import { ParkedEvents } from './parked-events.tsx';
import { RunPage } from './run.tsx';

function entriesWith(prefix: string, limit: number, cursor?: string): string {
  return withQuery('/v1/kv', { prefix, consistency: 'stale', limit, cursor });
}

export function FlowsPage(): JSX.Element {
  const [service, flow, id] = address.value.parts;
  if (service !== undefined && flow !== undefined && id !== undefined) {
    return <RunPage key={JSON.stringify([service, flow, id])} {...{ service, flow, id }} />;
  }
  return <Services service={service} />;
}

function Services({ service }: { readonly service: string | undefined }): JSX.Element {
  const { data, error } = useLoad<KeyList>(withQuery('/v1/kv', { ...SERVICES_QUERY, consistency: 'stale' }));
  const names = data === null ? [] : servicesOf(data);
  const problems = flowProblems.value;
  // The page stays on its service when the problems change.
  const first = useRef<string | undefined>(undefined);
  if (service !== undefined) first.current = undefined;
  else if (problems !== null) first.current ??= mostUrgent(problems) ?? names[0];
  const shown = service ?? first.current;
  const isUnknown = service !== undefined && data?.nextCursor === null && !names.includes(service);
  return (
    <>
      <h1>Flows</h1>
      {error !== null && data === null && <Problem error={error} />}
      {shown === undefined && error === null && (data === null || names.length > 0) && <Loading />}
      {data !== null && names.length === 0 && !isUnknown && (
        <section class="card">
          <Empty text="No flows yet." />
        </section>
      )}
      {names.length > (isUnknown ? 0 : 1) && (
        <div class="filters">
          <nav class="tabs" aria-label="Service">
            {names.map((name) => (
              <a key={name} href={addressOfParts('flows', [name])} aria-current={isCurrent(name === shown)}>
                <Name text={name} />
                <ProblemCount service={name} />
              </a>
            ))}
          </nav>
        </div>
      )}
      {isUnknown && (
        <p class="soft run-state">
          The cluster has no runs or events of a service <Name text={service} />.
        </p>
      )}
      {shown !== undefined && !isUnknown && <Runs key={shown} service={shown} />}
    </>
  );
}

function ProblemCount({ service }: { readonly service: string }): JSX.Element | null {
  const own = (flowProblems.value ?? []).filter((each) => each.service === service);
  const problems = sumOf(own, 'held', 'stuck', 'parked');
  if (problems === 0) return null;
  return (
    <span class="chip warn" title={problemsText(own)}>
      {count(problems)}
    </span>
  );
}

/** Runs that need attention, and whose steps are read. */
const MOST_WITH_STEPS = 10;

/** Searches all runs for those that need attention, if the list has only the first ones. */
function useSearch(service: string, isNeeded: boolean): RunSearch | null {
  const [found, setFound] = useState<RunSearch | null>(null);
  useEffect(() => {
    if (!isNeeded) return undefined;
    const keys = new ServiceKeys(service);
    const prefix = keys.allRuns;
    const ending = new AbortController();
    const { signal } = ending;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const list = staleList(signal);
    const withSteps = async (run: Run): Promise<Run> =>
      runsOf(prefix, (await list({ prefix: keys.run(run.flow, run.id), limit: 1000 })).entries)[0] ?? run;
    const update = async (): Promise<void> => {
      const startedAt = performance.now();
      try {
        if (!document.hidden) {
          const search = await searchRuns(prefix, list);
          // The first ones are on the screen.
          const first = await Promise.all(search.troubled.slice(0, MOST_WITH_STEPS).map(withSteps));
          setFound({ ...search, troubled: [...first, ...search.troubled.slice(MOST_WITH_STEPS)] });
        }
      } catch (error) {
        if (signal.aborted) return;
        if (!KvorumError.is(error)) throw error;
      }
      timer = setTimeout(() => void update(), pauseAfter(performance.now() - startedAt));
    };
    void update();
    return () => {
      ending.abort();
      clearTimeout(timer);
    };
  }, [service, isNeeded]);
  return isNeeded ? found : null;
}

function Runs({ service }: { readonly service: string }): JSX.Element {
  const prefix = new ServiceKeys(service).allRuns;
  const { from } = address.value.options;
  const loaded = useLoad<EntryList>(entriesWith(prefix, 1000, from));
  const { data, error } = loaded;
  const key = `${new ServiceKeys(service).prefix}declared`;
  const declared = useLoad(key, { read: async (signal) => declaredFlows(await readerOf(staleList(signal)).get(key)) });
  const ownerOf = useOwners(service, loaded.at);
  const search = useSearch(service, from !== undefined || typeof data?.nextCursor === 'string');
  if (data === null) return error === null ? <Loading rows={8} /> : <Problem error={error} />;
  const listed = runsOf(prefix, data.entries);
  const runs = mergeRuns(listed, search?.troubled ?? []).map((run) => withMissingFlow(run, declared.data));
  const total = search?.total ?? listed.length;
  const isAll = search?.isComplete ?? (from === undefined && data.nextCursor === null);
  return (
    <div class="grid">
      <section class="card span-12">
        <header class="wraps">
          <h2>{total === 0 ? 'Runs' : `${isAll ? '' : 'More than '}${counted(total, 'unfinished run')}`}</h2>
          {runs.length > 0 && (
            <span class="more">
              {runs.length < total && `First ${count(runs.length)}: `}
              {summaryOf(runs)}
            </span>
          )}
        </header>
        <Age {...loaded} />
        {runs.length === 0 && <p class="soft">No unfinished runs. The search finds a finished run by its id.</p>}
        {runs.length > 0 && (
          <HeldTable<Run>
            label="Runs"
            scope={String(from)}
            columns={[
              { title: 'Run' },
              { title: 'State', width: 'text' },
              { title: 'Owner', isOptional: true },
              { title: 'Last step', isOptional: true },
              { title: 'Started', isOptional: true, width: 'time' },
            ]}
            rows={runs}
            keyOf={({ flow, id }) => `${flow} ${id}`}
            cellsOf={(run) => [
              <a class="run-state" href={addressOfParts('flows', [service, run.flow, run.id])}>
                <span class="link">
                  <Name text={`${run.flow} ${run.id}`} />
                </span>
              </a>,
              <RunState {...run} />,
              <Cell text={ownerOf(run.shard)} />,
              <Cell text={decodeText(lastStep(run)?.name ?? '')} />,
              run.startedAt === null ? '' : <Time ms={run.startedAt} />,
            ]}
          />
        )}
        {data.nextCursor !== null && (
          <a class="button" href={addressOfParts('flows', [service], { from: data.nextCursor })}>
            Show more
          </a>
        )}
      </section>
      <ParkedEvents service={service} />
    </div>
  );
}

/** `8 running, 4 waiting` */
function summaryOf(runs: readonly Run[]): string {
  return Object.entries(STATES)
    .map(([state, title]) => [runs.filter((run) => run.state === state).length, title.toLowerCase()] as const)
    .filter(([number]) => number > 0)
    .map(([number, title]) => `${count(number)} ${title}`)
    .join(', ');
}

function Cell({ text }: { readonly text: string | null }): JSX.Element {
  return (
    <span class="cut block">
      <Name text={text ?? ''} />
    </span>
  );
}
