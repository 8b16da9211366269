/** Records the events of the cluster where this node learns of them. */
import type { MemberEffect } from '../../gossip/index.ts';
import type { Holder } from '../../lock/types.ts';
import type { Machine } from '../../machine/machine.ts';
import type { Effect } from '../../machine/types.ts';
import type { NodeId } from '../../raft/types.ts';
import { decodeOwner } from '../api/argument-checks.ts';
import type { Replica } from '../replica/replica.ts';
import type { EventKind } from '../../api/inspect.ts';
import type { EventLog } from './event-log.ts';
import { registryEvents } from './registry-events.ts';
import type { ShardHistory } from './shard-history.ts';

export interface EventRecorderOptions {
  readonly log: EventLog;
  readonly shardHistory: ShardHistory;
  readonly replica: Replica;
  wallTime(): number;
}

/** A cluster without a leader for this time is an event of its own. */
const NO_LEADER_MS = 1000;

export class EventRecorder {
  readonly #options: EventRecorderOptions;
  #leader: NodeId | null = null;
  #leaderSinceMs: number;
  /** The loss of the leader was recorded, or there was no leader since the start of this node. */
  #lossReported = true;
  /** Term at the start of this node; null once it has known a leader. */
  #firstTerm: number | null;
  /** Roles by member id; null before the first configuration. */
  #roles: ReadonlyMap<NodeId, { readonly name: string; readonly role: string }> | null = null;
  /** Term of the last known leader. */
  #leaderTerm = 0;
  /** Election whose event waits for the leader's name. A joining node learns the names later. */
  #election: { readonly term: number; readonly tookMs: number | null } | null = null;
  readonly #unreachable = new Set<NodeId>();
  /** Number of the last entry whose effects were recorded. */
  #lastNumber = Number.POSITIVE_INFINITY;

  constructor(options: EventRecorderOptions) {
    this.#options = options;
    this.#leaderSinceMs = options.wallTime();
    this.#firstTerm = options.replica.core.status().term;
  }

  /** Since when this node has known the leader, milliseconds since the epoch; null without one. */
  get leaderSinceMs(): number | null {
    return this.#leader === null ? null : Math.round(this.#leaderSinceMs);
  }

  leaderChanged(leader: NodeId | null): void {
    if (leader === this.#leader) return;
    const { replica } = this.#options;
    const now = this.#options.wallTime();
    const withoutMs = this.#leader === null ? Math.round(now - this.#leaderSinceMs) : 0;
    this.#leader = leader;
    this.#leaderSinceMs = now;
    this.#lossReported = false;
    this.#election = null;
    if (leader === null) return;
    // The replica learns the term after the leader.
    const { term } = replica.core.status();
    this.#leaderTerm = term;
    const firstTerm = this.#firstTerm;
    this.#firstTerm = null;
    // A node that starts again finds the leader that it has left.
    if (term === firstTerm) return;
    this.#election = { term, tookMs: firstTerm === null ? withoutMs : null };
    this.#recordElection();
  }

  #recordElection(): void {
    if (this.#election === null) return;
    const leader = this.#options.replica.machine.members.find(({ id }) => id === this.#leader);
    if (leader === undefined) return;
    this.#add('leader', `elected-${this.#election.term}`, leader.name, { change: 'elected', ...this.#election });
    this.#election = null;
  }

  /** Called several times a second. */
  tick(): void {
    const { replica } = this.#options;
    this.#recordElection();
    if (this.#leader !== null || this.#lossReported) return;
    if (this.#options.wallTime() - this.#leaderSinceMs < NO_LEADER_MS) return;
    this.#lossReported = true;
    this.#add('leader', `lost-${this.#leaderTerm}`, '', { change: 'lost', term: replica.core.status().term });
  }

  /** Another configuration was applied. */
  configurationChanged(): void {
    const { machine } = this.#options.replica;
    const { configuration, configurationIndex, members } = machine;
    if (configuration === null) return;
    const before = this.#roles;
    const roleOf = (id: NodeId): string => (configuration.voters.includes(id) ? 'voter' : 'learner');
    const roles = new Map(members.map(({ id, name }) => [id, { name, role: roleOf(id) }]));
    this.#roles = roles;
    for (const id of this.#unreachable) if (!roles.has(id)) this.#unreachable.delete(id);
    // The first configuration is that of the last start.
    if (before === null) return;
    const { reason } = machine.memberMap;
    const add = (id: NodeId, name: string, detail: { readonly change: string; readonly role?: string }): void =>
      this.#add('member', `${detail.change}-${id}-${configurationIndex}`, name, {
        ...detail,
        ...(reason !== undefined && { reason }),
      });
    for (const [id, { name, role }] of roles) {
      const old = before.get(id)?.role;
      if (old === undefined) add(id, name, { change: 'joined', role });
      else if (old !== role) add(id, name, { change: role === 'voter' ? 'promoted' : 'demoted' });
    }
    for (const [id, { name }] of before) if (!roles.has(id)) add(id, name, { change: 'removed' });
  }

  /** Agents come and go, and are not recorded. */
  memberChanged({ event, id, by, incarnation }: MemberEffect): void {
    const member = this.#options.replica.machine.members.find((one) => one.id === id);
    if (member === undefined) return;
    const { name } = member;
    const add = (detail: { readonly change: string; readonly by?: string }): void =>
      this.#add('member', `${detail.change}-${id}-${incarnation}`, name, detail);
    if (event === 'dead') {
      this.#unreachable.add(id);
      add({ change: 'unreachable', by: this.#nameOf(by) });
    } else if (event === 'left') {
      this.#unreachable.add(id);
      add({ change: 'stopped' });
    } else if ((event === 'up' || event === 'alive-again') && this.#unreachable.delete(id)) {
      add({ change: 'reachable' });
    }
  }

  /** Entries were applied. */
  applied(effects: readonly Effect[]): void {
    const { machine } = this.#options.replica;
    // Several of these entries may concern the same lock, which is seen as the last one left it.
    let locks: Set<string> | null = null;
    for (const effect of effects) {
      if (effect.type === 'registry') this.#registryChanged(machine, effect.revision);
      else if (effect.type === 'shards') this.#options.shardHistory.add(effect.effect, machine.time);
      else if (effect.type === 'lockBroken') {
        const { name, kind, holder } = effect;
        const detail = (): ReturnType<typeof grantOf> => ({ ...grantOf(holder, kind), change: 'broken' });
        this.#options.log.add('lock', `broken-${holder.token}`, machine.time, name, detail);
      } else if (effect.type === 'lock' && effect.effect.type === 'changed') {
        const { name } = effect.effect;
        locks ??= new Set();
        if (!locks.has(name)) this.#lockChanged(machine, name);
        locks.add(name);
      }
    }
    this.#lastNumber = machine.appliedNumber;
  }

  /** A snapshot has replaced the state: its grants are old. */
  stateReplaced(): void {
    this.#lastNumber = this.#options.replica.machine.appliedNumber;
  }

  #registryChanged(machine: Machine, revision: number): void {
    for (const [at, { subject, detail }] of registryEvents(machine.kv, revision).entries()) {
      this.#options.log.add('service', `service-${revision}-${at}`, machine.time, subject, () => detail);
    }
  }

  /** Records the grant of an exclusive lock or an election. */
  #lockChanged(machine: Machine, name: string): void {
    const lock = machine.coordinator.locks.exclusive(name);
    // A token of these entries is larger than the number of the last entry before them.
    if (lock === undefined || lock.holder.token <= this.#lastNumber) return;
    const { holder, kind } = lock;
    this.#options.log.add('lock', `granted-${holder.token}`, machine.time, name, () => grantOf(holder, kind));
  }

  #nameOf(id: NodeId): string {
    return this.#options.replica.machine.members.find((member) => member.id === id)?.name ?? id;
  }

  #add(
    kind: EventKind,
    key: string,
    subject: string,
    detail: Readonly<Record<string, unknown>> & { readonly change: string },
  ): void {
    this.#options.log.add(kind, key, this.#options.wallTime(), subject, () => detail);
  }
}

function grantOf(
  { lease, owner, token }: Holder,
  type: string,
): Readonly<Record<string, unknown>> & { readonly change: string } {
  return { change: 'granted', type, lease, owner: decodeOwner(owner), token };
}
