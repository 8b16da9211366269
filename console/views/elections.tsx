/** Elections of services: the leader, its value, and the next candidate. */
import type { JSX } from 'preact';

import { address } from '../tab/address-bar.ts';
import { Age, Empty, Loading, Name, Problem, Time } from '../parts/basics.tsx';
import { Fact, Facts, ItemHeading } from '../parts/facts.tsx';
import { HeldTable } from '../parts/held-table.tsx';
import { useLoad } from '../parts/use-load.ts';
import { addressOf } from '../state/address.ts';
import { withQuery } from '../state/key-path.ts';
import { holderText } from '../state/text.ts';
import type { Lock, LockList, LockSummary } from '../state/types.ts';
import { BreakButton, Holders, Waiters } from './locks.tsx';

const MOST_ROWS = 1000;

export function ElectionsPage(): JSX.Element {
  const { name } = address.value;
  return name === '' ? <AllElections /> : <OneElection key={name} name={name} />;
}

function AllElections(): JSX.Element {
  const path = withQuery('/v1/locks', { summary: 'true', consistency: 'stale', kind: 'election', limit: MOST_ROWS });
  const loaded = useLoad<LockList>(path);
  const { data, error } = loaded;
  return (
    <>
      <h1>Elections</h1>
      <section class="card">
        <Age {...loaded} />
        {error !== null && data === null && <Problem error={error} />}
        {data === null && error === null && <Loading />}
        {data !== null && data.locks.length === 0 && (
          <Empty text="No elections yet." command="kvorum elect NAME -- COMMAND" />
        )}
        {data !== null && data.locks.length > 0 && (
          <HeldTable<LockSummary>
            label="Elections"
            columns={[
              { title: 'Name' },
              { title: 'Leader' },
              { title: 'Value', isOptional: true },
              { title: 'Leader since', isOptional: true, width: 'time' },
              { title: 'Next candidate' },
            ]}
            rows={data.locks}
            keyOf={({ name }) => name}
            cellsOf={({ name, holder, next, value }) => [
              <a class="cut block" href={addressOf('elections', name)}>
                <span class="link">
                  <Name text={name} mono />
                </span>
              </a>,
              holder === null ? (
                <span class="chip warn">No leader</span>
              ) : (
                <span class="cut block">{holderText(holder)}</span>
              ),
              value === null ? (
                ''
              ) : (
                <span class="cut block">
                  <Name text={value} mono />
                </span>
              ),
              holder === null ? '' : <Time ms={holder.since} />,
              next === null ? '' : <span class="cut block">{holderText(next)}</span>,
            ]}
          />
        )}
      </section>
    </>
  );
}

function OneElection({ name }: { readonly name: string }): JSX.Element {
  const path = encodeURIComponent(name);
  const loaded = useLoad<Lock>(`/v1/locks/${path}?consistency=stale`);
  const { data, error } = loaded;
  const election = useLoad<{ readonly value: string | null }>(`/v1/elections/${path}?consistency=stale`);
  return (
    <>
      <ItemHeading page="elections" list="Elections" name={name} isCode>
        {data !== null && <BreakButton lock={data} title="Resign" />}
      </ItemHeading>
      {error !== null && data === null && <Problem error={error} />}
      {data === null && error === null && <Loading />}
      {data !== null && (
        <section class="card">
          <header>
            <h2>{data.holders.length === 0 ? 'No leader' : 'Leader'}</h2>
          </header>
          <Age {...loaded} />
          {data.holders.length > 0 && <Holders holders={data.holders} />}
          {typeof election.data?.value === 'string' && (
            <Facts isWide>
              <Fact name="Value">
                <Name text={election.data.value} mono />
              </Fact>
            </Facts>
          )}
          <h3>Queue</h3>
          <Waiters queue={data.queue} />
        </section>
      )}
    </>
  );
}
