/** Table of the members, with their progress in the replicated log. */
import type { JSX } from 'preact';

import { clusterNow, events, progress, series } from '../tab/live.ts';
import { addressOf } from '../state/address.ts';
import { inOrder } from '../state/cluster-status.ts';
import { count, duration, latency } from '../state/format.ts';
import type { Cluster, Member } from '../state/types.ts';
import { Pill } from './held-table.tsx';
import { useHeld } from './use-held.ts';
import { useNow } from './use-now.ts';

interface Props {
  readonly cluster: Cluster;
  readonly members: readonly Member[];
}

export function MemberTable({ cluster, members }: Props): JSX.Element {
  const held = useHeld(inOrder(members, cluster.leader), ({ id }) => id);
  return (
    <div class="holding" {...held.handlers}>
      <Pill held={held} />
      <table class="members" data-rows>
        <thead>
          <tr>
            <th scope="col">Name</th>
            <th scope="col">Role</th>
            <th scope="col">Log replication</th>
            <th scope="col" class="num" title="Log entries behind the leader">
              Lag
            </th>
            <th scope="col" class="num optional" title="Time of a log sync to disk">
              Disk sync
            </th>
            <th scope="col" class="num optional" title="Network round trip to the leader">
              Round trip
            </th>
          </tr>
        </thead>
        <tbody>
          {held.rows.map((member) => (
            <Row key={member.id} member={member} isLeader={member.name === cluster.leader} />
          ))}
        </tbody>
      </table>
    </div>
  );
}

function Row({ member, isLeader }: { readonly member: Member; readonly isLeader: boolean }): JSX.Element {
  const { name, health } = member;
  const { lag = null, share = null } = progress.value.get(name) ?? {};
  const stats = health === 'unreachable' ? null : (series.value.get(name) ?? null);
  const syncMs = stats?.seconds.slice(-SHOWN_SECONDS).findLast((step) => step.syncMs !== null)?.syncMs ?? null;
  const roundTripMs = stats?.latest.roundTripMs ?? null;
  return (
    <tr>
      <td>
        <a class="member" href={addressOf('members', name)}>
          <Dot {...member} />
          <span class="cut link">{name}</span>
        </a>
      </td>
      <td>
        <RoleText member={member} isLeader={isLeader} />
      </td>
      <td>
        {share !== null && (
          <div class="log">
            <i style={{ width: `${Math.max(1, share * 100)}%` }} />
          </div>
        )}
      </td>
      <td class={`num ${lag === 0 ? 'faint' : ''}`}>{isLeader || lag === null ? '' : count(lag)}</td>
      <td class="num soft optional">{syncMs === null ? '' : latency(syncMs)}</td>
      <td class="num soft optional">{isLeader || roundTripMs === null ? '' : latency(roundTripMs)}</td>
    </tr>
  );
}

/** Time for which the last sync is shown: an idle cluster rarely writes. */
const SHOWN_SECONDS = 60;

export function Dot({ health, role, isGone }: Member): JSX.Element {
  const kind = health === 'unreachable' && !isGone ? 'unreachable' : role === 'learner' ? 'learner' : '';
  return <span class={`dot ${kind}`} />;
}

function RoleText({ member, isLeader }: { readonly member: Member; readonly isLeader: boolean }): JSX.Element {
  const { name, health, role, sickness } = member;
  if (member.isGone) return <span class="faint">Gone</span>;
  if (health === 'unreachable') return <Unreachable name={name} />;
  if (health === 'suspect') return <span class="chip warn">Suspect</span>;
  if (sickness !== undefined) {
    return <span class="chip warn">{`${isLeader ? 'Leader, slow' : 'Slow'} ${sickness}`}</span>;
  }
  if (isLeader) return <span class="chip">Leader</span>;
  const leftMs = role === 'learner' ? (progress.value.get(name)?.leftMs ?? null) : null;
  return (
    <span class="soft">
      {roleOf(member)}
      {leftMs !== null && `, ${duration(Math.max(1000, leftMs))} left`}
    </span>
  );
}

function Unreachable({ name }: { readonly name: string }): JSX.Element {
  const now = useNow(clusterNow);
  const event = events.value?.find(({ kind, subject }) => kind === 'member' && subject === name);
  const isKnown = event !== undefined && /unreachable|stopped/u.test(event.detail['change']);
  return <span class="chip warn">Unreachable{isKnown && ` for ${duration(now - event.timeMs)}`}</span>;
}

const ROLES = { voter: 'Follower', learner: 'Learner', agent: 'Agent' } as const;

export function roleOf({ role, isSpare, isGone }: Member): string {
  return isGone ? 'Gone' : isSpare ? 'Spare' : ROLES[role];
}
