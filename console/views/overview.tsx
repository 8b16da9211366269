/** Overview: whether the cluster works, its load, and the most important items of other pages. */
import type { JSX } from 'preact';

import { cluster, connection, events, series, status } from '../tab/live.ts';
import { Card, Empty, Loading } from '../parts/basics.tsx';
import { cellList, CellsCard } from '../parts/cells.tsx';
import { FindingsCard, useProblems } from '../parts/findings.tsx';
import { RecentEvents } from '../parts/event-list.tsx';
import { MemberTable } from '../parts/member-table.tsx';
import { Metrics } from '../parts/metrics.tsx';
import { QuorumBar } from '../parts/quorum-bar.tsx';
import { flowProblems } from '../parts/use-flow-problems.ts';
import { addressOf } from '../state/address.ts';
import { cellsHeading } from '../state/cells.ts';
import type { ClusterStatus } from '../state/cluster-status.ts';
import { findingsHeading } from '../state/findings.ts';
import { problemsHeading, problemsText } from '../state/flow-problems.ts';
import { moment, utc } from '../state/format.ts';
import type { Cluster } from '../state/types.ts';
import { KeysCard, LocksCard, ServicesCard } from './overview-lists.tsx';

export function Overview(): JSX.Element {
  const found = useProblems();
  const shown = cluster.value;
  const state = status.value;
  const { phase } = connection.state.value;
  if (shown === null || state === null) {
    return (
      <>
        <h1>{phase === 'lost' ? 'No connection to the cluster' : 'Overview'}</h1>
        {phase !== 'lost' && <Loading rows={8} />}
      </>
    );
  }
  const problems = flowProblems.value ?? [];
  const cells = cellList.value;
  // A problem of the members comes first, then a problem of another cell.
  const otherCells = state.tone === 'live' && cells !== null ? cellsHeading(cells) : null;
  const runsHeading = state.tone === 'live' ? problemsHeading(problems) : null;
  const own = findingsHeading(state, found);
  const heading =
    otherCells ?? (runsHeading === null || own.tone === 'bad' ? own : { text: runsHeading, tone: 'warn' });
  return (
    <>
      <section class="status">
        <div>
          <h1 aria-live="polite" class={heading.tone}>
            {phase === 'lost' ? 'No connection to the cluster' : heading.text}
          </h1>
          {phase !== 'lost' && <Sentence cluster={shown} status={state} />}
          {phase !== 'lost' && problemsText(problems) !== '' && (
            <p>
              {problemsText(problems)}.{' '}
              <a class="strong link" href={addressOf('flows')}>
                Show flows
              </a>
            </p>
          )}
        </div>
        <QuorumBar quorum={state.quorum} />
      </section>
      <div class="grid">
        {phase !== 'lost' && <FindingsCard problems={found} />}
        <CellsCard />
        {series.value.size > 0 && <Metrics />}
        <Card title="Members" more={{ text: 'All members', href: addressOf('members') }} span={8}>
          <MemberTable
            cluster={shown}
            members={shown.members.filter(({ role, isGone }) => role !== 'agent' && !isGone)}
          />
        </Card>
        <Card title="Recent events" more={{ text: 'All activity', href: addressOf('activity') }} span={4}>
          {events.value !== null &&
            (events.value.length === 0 ? (
              <Empty text="No events yet." />
            ) : (
              <RecentEvents events={events.value.slice(0, eventsBeside(shown.members.length))} />
            ))}
        </Card>
        <ServicesCard />
        <LocksCard />
        <KeysCard />
      </div>
    </>
  );
}

/** Number of events that are about as high as the table of the members. */
function eventsBeside(members: number): number {
  return Math.min(8, Math.max(4, members));
}

interface SentenceProps {
  readonly cluster: Cluster;
  readonly status: ClusterStatus;
}

function Sentence({
  cluster: { leader, leaderSinceMs, wantedVoters, members },
  status: { hasLeader, unreachable, catchingUp },
}: SentenceProps) {
  const place = cellList.value === null ? '' : `This is cell ${cellList.value.index}. `;
  if (!hasLeader) {
    return (
      <p>
        {place}Only stale reads continue. Writes and all other reads wait for a leader.{' '}
        <a class="strong link" href={addressOf('members')}>
          Show members
        </a>
      </p>
    );
  }
  const [first] = unreachable;
  return (
    <p>
      {place}Leader: <b>{leader}</b>
      {typeof leaderSinceMs === 'number' && (
        <>
          , since <time title={utc(leaderSinceMs)}>{moment(leaderSinceMs, Date.now())}</time>
        </>
      )}
      . {first === undefined ? 'All voters are reachable.' : 'Reads and writes continue.'}
      {wantedVoters && ` Wanted voters: ${wantedVoters}, spares: ${members.filter(({ isSpare }) => isSpare).length}.`}
      {first === undefined && catchingUp.map((name) => ` ${name} is catching up.`).join('')}
      {first !== undefined && (
        <>
          {' '}
          <a class="strong link" href={unreachable.length === 1 ? addressOf('members', first) : addressOf('members')}>
            Show {unreachable.length === 1 ? first : 'members'}
          </a>
        </>
      )}
    </p>
  );
}
