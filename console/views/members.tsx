/** Members: the table of the cluster with its agents, and one member with its details. */
import type { JSX } from 'preact';

import { address } from '../tab/address-bar.ts';
import { cluster, progress, series, statsAt } from '../tab/live.ts';
import { Card, Empty, Loading, Name, Time } from '../parts/basics.tsx';
import { Chart } from '../parts/chart.tsx';
import { Fact, Facts, ItemHeading } from '../parts/facts.tsx';
import { Dot, MemberTable, roleOf } from '../parts/member-table.tsx';
import { useLoad } from '../parts/use-load.ts';
import { axisOf, elections, RangeSwitch, rate } from '../parts/metrics.tsx';
import { addressOf } from '../state/address.ts';
import { bytes, count, latency } from '../state/format.ts';
import { HEALTH, ownReport, queuesText, reportsAbout } from '../state/member-reports.ts';
import { mean } from '../state/stats.ts';
import type { StatsFrame } from '../state/stats.ts';
import type { Cluster, Member } from '../state/types.ts';
import { JoinTokenButton, MemberActions } from './member-actions.tsx';

export function MembersPage(): JSX.Element {
  const { name } = address.value;
  const shown = cluster.value;
  if (shown === null) {
    return (
      <>
        <h1>Members</h1>
        <Loading />
      </>
    );
  }
  if (name !== '') return <OneMember cluster={shown} name={name} />;
  const agents = shown.members.filter(({ role }) => role === 'agent');
  return (
    <>
      <div class="item">
        <h1>Members</h1>
        <JoinTokenButton />
      </div>
      <div class="grid">
        <section class="card span-12">
          <MemberTable cluster={shown} members={shown.members.filter(({ role }) => role !== 'agent')} />
        </section>
        {agents.length > 0 && (
          <Card title="Agents">
            <AgentTable agents={agents} />
          </Card>
        )}
      </div>
    </>
  );
}

function AgentTable({ agents }: { readonly agents: readonly Member[] }): JSX.Element {
  return (
    <table data-rows>
      <thead>
        <tr>
          <th scope="col">Name</th>
          <th scope="col">Address</th>
          <th scope="col">Version</th>
        </tr>
      </thead>
      <tbody>
        {agents.map((agent) => (
          <tr key={agent.id}>
            <td>
              <a class="member" href={addressOf('members', agent.name)}>
                <Dot {...agent} />
                <span class="link">{agent.name}</span>
              </a>
            </td>
            <td class="mono">{agent.addresses[0]}</td>
            <td>{agent.version}</td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function OneMember({ cluster: shown, name }: { readonly cluster: Cluster; readonly name: string }): JSX.Element {
  const member = shown.members.find((each) => each.name === name || each.id === name);
  if (member === undefined) {
    return (
      <>
        <ItemHeading page="members" list="Members" name={name} />
        <Empty text="There is no such member." />
      </>
    );
  }
  const isLeader = member.name === shown.leader;
  const lag = progress.value.get(member.name)?.lag ?? null;
  const stats = series.value.get(member.name)?.latest;
  return (
    <>
      <ItemHeading page="members" list="Members" name={member.name}>
        <MemberActions cluster={shown} member={member} />
      </ItemHeading>
      <div class="grid">
        <section class="card span-12">
          <Facts>
            <Fact name="Role">{isLeader ? 'Leader' : roleOf(member)}</Fact>
            <Reports cluster={shown} member={member} />
            {!isLeader && lag !== null && <Fact name="Lag">{count(lag)}</Fact>}
            {typeof stats?.roundTripMs === 'number' && <Fact name="Round trip">{latency(stats.roundTripMs)}</Fact>}
            {typeof member.version === 'string' && <Fact name="Version">{member.version}</Fact>}
            {typeof stats?.startedMs === 'number' && (
              <Fact name="Started">
                <Time ms={stats.startedMs} />
              </Fact>
            )}
            <Fact name="Address">
              <span class="mono">{member.addresses.join(', ')}</span>
            </Fact>
            {member.http !== null && (
              <Fact name="HTTP API">
                <span class="mono">{member.http}</span>
              </Fact>
            )}
            {Object.entries(member.metadata ?? {}).map(([label, value]) => (
              <Fact key={label} name={label}>
                <Name text={value} />
              </Fact>
            ))}
          </Facts>
        </section>
        <MemberCharts name={member.name} />
      </div>
    </>
  );
}

/** Interval at which the reports of the members are read, ms. */
const REPORTS_MS = 4000;

interface ReportsProps {
  readonly cluster: Cluster;
  readonly member: Member;
}

/** Status of the member as it reports it, and as the others do. */
function Reports({ cluster: shown, member }: ReportsProps): JSX.Element {
  const { data } = useLoad<StatsFrame>('/v1/stats?latest=true', { version: Math.floor(statsAt.value / REPORTS_MS) });
  // Only gossip knows agents, and members report nothing about them.
  const stats = member.role === 'agent' ? [] : (data?.members ?? []);
  const own = stats.find(({ name }) => name === member.name);
  const { disk, queues } = own?.status ?? {};
  const syncMs = own?.now?.syncMs ?? null;
  const isConnected = member.name === shown.name;
  const said = own === undefined ? null : ownReport(own);
  const others = reportsAbout(member, shown, stats);
  return (
    <>
      {(said !== null || isConnected) && (
        <Fact name={`Reported by ${member.name}`}>{said ?? HEALTH[member.health]}</Fact>
      )}
      {others.length > 0 && (
        <Fact name="Reported by other members">
          {others.map(({ health, by }) => (
            <span key={health} class="member report">
              <Dot {...member} health={health} /> {HEALTH[health]}
              <small class="faint">{by.join(', ')}</small>
            </span>
          ))}
        </Fact>
      )}
      {disk !== null && disk !== undefined && (
        <Fact name="Disk">
          {bytes(disk.freeBytes)} of {bytes(disk.sizeBytes)} free
          {syncMs !== null && (
            <>
              <br />
              <small class="faint">Sync {latency(syncMs)}</small>
            </>
          )}
        </Fact>
      )}
      {queues !== undefined && <Fact name="Queues">{queuesText(queues)}</Fact>}
    </>
  );
}

const CHARTS = [
  { metric: 'writes', title: 'Writes', unit: 'per second', least: 10, format: rate },
  { metric: 'reads', title: 'Reads', unit: 'per second', least: 10, format: rate },
  { metric: 'syncMs', title: 'Disk sync', unit: '', least: 2, format: latency },
] as const;

function MemberCharts({ name }: { readonly name: string }): JSX.Element | null {
  const { unit: steps, stepMs, room } = axisOf(address.value.options['range']);
  const own = series.value.get(name);
  if (own === undefined) return null;
  return (
    <div class="card metrics span-12">
      {CHARTS.map(({ metric, title, unit, least, format }, at) => {
        const now = mean(own.seconds.slice(-5).map((step) => step[metric]));
        return (
          <section key={metric}>
            <h2>
              {title} {at === CHARTS.length - 1 && <RangeSwitch page="members" name={name} />}
            </h2>
            <p class="big">
              {now === null ? '–' : format(now)}
              <small>{unit}</small>
            </p>
            <Chart
              label={`${title} ${unit}`}
              values={own[steps].map((step) => step[metric])}
              {...{ endMs: statsAt.value, stepMs, room, least, format, marks: elections() }}
            />
          </section>
        );
      })}
    </div>
  );
}
