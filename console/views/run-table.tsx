/** Runs of a service in one state, with the numbers of the runs in the others. */
import { useState } from 'preact/hooks';
import type { JSX } from 'preact';

import { FINAL_STATES, isFinal, OPEN_STATES, progressText, shardOf, tagsText } from '../../src/kit/browser-tools.ts';
import type { RunInfo, RunState as State } from '../../src/kit/browser-tools.ts';
import { address, open } from '../tab/address-bar.ts';
import { valuesReader } from '../tab/key-values.ts';
import { staleList } from '../tab/kit-client.ts';
import { clusterNow } from '../tab/live.ts';
import { Age, isCurrent, Loading, Name, Problem, Time } from '../parts/basics.tsx';
import { HeldTable } from '../parts/held-table.tsx';
import { RunLinks, useRunsWithId } from '../parts/run-links.tsx';
import { NoInstance, RunState, STATES, useOwners } from '../parts/run-state.tsx';
import { useLoad } from '../parts/use-load.ts';
import { addressOfParts } from '../state/address.ts';
import { count, counted } from '../state/format.ts';
import { readRuns, readTaggedRuns, totalOf } from '../state/runs.ts';
import type { CountedRuns } from '../state/runs.ts';

const FIRST_ROWS = 100;
const MOST_ROWS = 1000;

interface Choice {
  readonly service: string;
  /** Undefined for all unfinished runs, and with a tag for all runs. */
  readonly state: State | undefined;
  readonly filter: Readonly<Record<'flow' | 'id' | 'tag', string | undefined>>;
}

export function RunTable({ service }: { readonly service: string }): JSX.Element {
  const { options } = address.value;
  const state = [...OPEN_STATES, ...FINAL_STATES].find((each) => each === options['state']);
  const limit = options['rows'] === String(MOST_ROWS) ? MOST_ROWS : FIRST_ROWS;
  const tag = options['tag']?.trim() || undefined;
  const filter = { flow: options['flow']?.trim() || undefined, id: options['id'] || undefined, tag };
  const hasEnded = isFinal(state);
  const [reads, setReads] = useState(0);
  // A list of ended runs reads all their records, so it is read again only on request.
  const loaded = useLoad(addressOfParts('flows', [service], { state, rows: limit, ...filter }), {
    read: (signal) => {
      const query = { state, limit, now: clusterNow(), flow: filter.flow, idPrefix: filter.id };
      const list = staleList(signal);
      return tag ? readTaggedRuns(list, valuesReader(signal), service, tag, query) : readRuns(list, service, query);
    },
    version: hasEnded ? reads : undefined,
  });
  const { data, error } = loaded;
  const ownerOf = useOwners(service, hasEnded ? 0 : loaded.at);
  const total = data === null ? 0 : state === undefined ? totalOf(data.counts) : (data.counts[state] ?? 0);
  const isMissed = data !== null && total === 0 && (filter.id ?? filter.flow) !== undefined;
  const matches = useRunsWithId(isMissed ? (filter.id ?? null) : null, 0);
  return (
    <section class="card span-12">
      <div class="filters">
        <Tabs service={service} state={state} filter={filter} />
        {Object.entries({ flow: 'Name of a flow', id: 'Beginning of the id', tag: 'Tag: name=value' }).map(
          ([option, label]) => (
            <input
              key={option}
              type="search"
              aria-label={label}
              placeholder={label}
              value={options[option] ?? ''}
              spellcheck={false}
              onInput={({ currentTarget }) =>
                open(addressOfParts('flows', [service], { ...options, [option]: currentTarget.value }), true)
              }
            />
          ),
        )}
        {hasEnded && (
          <button type="button" class="button" onClick={() => setReads(reads + 1)}>
            Refresh
          </button>
        )}
      </div>
      {data === null && (error === null ? <Loading rows={8} /> : <Problem error={error} />)}
      {data !== null && (
        <>
          <header class="wraps">
            <h2>{headingOf(state ?? (tag ? 'tagged' : 'unfinished'), total, data)}</h2>
            <Counts service={service} filter={filter} found={data} />
          </header>
          <Age {...loaded} />
          {data.runs.some((run) => run.endedAt === null) && <NoInstance service={service} at={loaded.at} />}
          {isMissed && (
            <p>{matches.length > 0 ? 'Runs with this id:' : 'The other tabs may have runs that match this filter.'}</p>
          )}
          <RunLinks runs={matches} />
          {data.runs.length > 0 && (
            <HeldTable<RunInfo>
              label="Runs"
              scope={String(state)}
              columns={[
                { title: 'Run' },
                { title: 'State', width: 'text' },
                { title: 'Owner', isOptional: true },
                { title: 'Last step', isOptional: true },
                { title: 'Started', isOptional: true, width: 'time' },
                { title: 'Ended', isOptional: true, width: 'time' },
              ]}
              rows={data.runs}
              keyOf={({ flow, id }) => `${flow} ${id}`}
              cellsOf={(run) => [
                <a class="run-state" href={addressOfParts('flows', [service, run.flow, run.id])}>
                  <span class="link">
                    <Name text={`${run.flow} ${run.id}`} />
                  </span>
                  <Note text={tagsText(run)} />
                </a>,
                <>
                  <RunState {...run} />
                  <Note text={progressText(run)} />
                </>,
                isFinal(run.state) ? '' : <Cell text={ownerOf(shardOf(run.id))} />,
                <Cell text={run.lastStep} />,
                run.startedAt === null ? '' : <Time ms={run.startedAt} />,
                run.endedAt === null ? '' : <Time ms={run.endedAt} />,
              ]}
            />
          )}
          <p class="soft run-note">
            {data.runs.length < total && `The ${hasEnded ? 'newest' : 'first'} ${count(data.runs.length)} are shown. `}
            {hasEnded && 'The cluster keeps ended runs for up to a day. '}
            The search finds a run by its id.
          </p>
          {data.runs.length === FIRST_ROWS && (total > FIRST_ROWS || !data.isComplete) && (
            <a class="button" href={addressOfParts('flows', [service], { state, rows: MOST_ROWS, ...filter })}>
              Show more
            </a>
          )}
        </>
      )}
    </section>
  );
}

function Tabs({ service, state, filter }: Choice): JSX.Element {
  const tab = isFinal(state) ? state : undefined;
  return (
    <nav class="tabs" aria-label="State">
      {[undefined, ...FINAL_STATES].map((each) => (
        <a
          key={each}
          href={addressOfParts('flows', [service], { state: each, ...filter })}
          aria-current={isCurrent(each === tab)}
        >
          {each ? STATES[each] : filter.tag ? 'All' : 'Unfinished'}
        </a>
      ))}
    </nav>
  );
}

/** `10,000 waiting runs` */
function headingOf(kind: string, total: number, { isComplete }: CountedRuns): string {
  const name = `${kind} run`;
  if (!isComplete) return `At least ${counted(total, name)}`;
  return total === 0 ? `No ${name}s` : counted(total, name);
}

/** `8 running, 4 waiting`, each a link to these runs. */
function Counts({ service, filter, found }: Omit<Choice, 'state'> & { readonly found: CountedRuns }): JSX.Element {
  const { counts, isComplete } = found;
  const states = [...OPEN_STATES, ...FINAL_STATES].filter((each) => (counts[each] ?? 0) > 0);
  return (
    <span class="more">
      {!isComplete && `Of ${counted(totalOf(counts), 'run')} that were read: `}
      {states.map((each, at) => (
        <span key={each}>
          {at > 0 && ', '}
          <a href={addressOfParts('flows', [service], { state: each, ...filter })}>
            {count(counts[each]!)} {each}
          </a>
        </span>
      ))}
    </span>
  );
}

function Note({ text }: { readonly text: string | null }): JSX.Element | null {
  if (text === null) return null;
  return (
    <span class="soft">
      <Cell text={text} />
    </span>
  );
}

function Cell({ text }: { readonly text: string | null }): JSX.Element {
  return (
    <span class="cut block">
      <Name text={text ?? ''} />
    </span>
  );
}
