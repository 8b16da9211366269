/** The ordered list of the parts of a member, and the parts that are too small for a class. */
import type { NodeId } from '../raft/types.ts';
import { isMember, type JoinedNode } from './joined-node.ts';
import type { PeerRuntime } from './peers/peer-runtime.ts';
import { ClockWatch } from './platform/clock-watch.ts';
import { permitFormatOf } from './records/data-format.ts';
import type { Replica } from './replica/replica.ts';
import type { MemberPart } from './types/member-part.ts';

/** `staged`: something was staged for the next commit of the store, which need not be synced. */
export function listParts(joined: JoinedNode, runtime: PeerRuntime, staged: () => void): readonly MemberPart[] {
  const { replica } = joined;
  return [
    // It stops first, so that watchers continue at another node without delay.
    joined.services,
    joined.transfer,
    joined.members,
    joined.voterLinks,
    joined.ackedIndexes,
    joined.keptPolicy,
    joined.inspector,
    joined.health,
    joined.stalls,
    joined.leaderless,
    joined.hosts,
    joined.repairer,
    joined.discovery,
    joined.exporter,
    joined.diskChecker,
    joined.comparison,
    // The next two parts read the clock of the cluster, so it ticks before them.
    clockPart(runtime, replica),
    joined.stateClockOffset,
    ...(joined.backups === null ? [] : [joined.backups]),
    joined.finalBackup,
    ...(joined.endWatch === null ? [] : [joined.endWatch]),
    joined.heap,
    budgetPart(runtime),
    secretsPart(joined),
    dataFormatPart(runtime, replica, staged),
  ];
}

/** Lets the repairer and the stall monitor act at once when the trust in the state changes. */
export function followTrust(
  { repairer, replica, stalls }: JoinedNode,
  { env }: PeerRuntime,
  isOpen: () => boolean,
): void {
  replica.trust.subscribe(() => {
    stalls.update();
    // A leader hands over without waiting for the next tick.
    env.soon(() => isOpen() && repairer.tick());
  });
  repairer.tick();
  stalls.update();
}

/** Gives the clock of the cluster the current voters and the time of the state. */
export function tickClock({ clock, identity }: PeerRuntime, { core, machine }: Replica): void {
  const otherVoters = core.status().configuration.voters.filter((id) => id !== identity.id);
  clock.tick({ otherVoters, time: machine.time });
}

/** Drives the clock of the cluster, and warns if the clock of this machine jumps or differs. */
function clockPart(runtime: PeerRuntime, replica: Replica): MemberPart {
  const { clock, env, options } = runtime;
  const watch = new ClockWatch();
  return {
    tick: () => {
      tickClock(runtime, replica);
      // The time of the state alone would blame the clock for entries that are applied late.
      const warning = watch.check(env.now(), env.wallTime(), Math.max(clock.now(), replica.machine.time));
      if (warning !== null) options.logger.warn({ node: options.name }, warning);
    },
  };
}

/** Warns once if the keys need more memory than the budget has. */
function budgetPart({ budget, options }: PeerRuntime): MemberPart {
  let hasWarned = false;
  return {
    tick: () => {
      if (hasWarned || !budget.isOutgrown) return;
      hasWarned = true;
      const message = 'the stored keys have outgrown the memory budget: raise it with --memory-budget, or delete keys';
      options.logger.warn({ node: options.name, budgetBytes: budget.bytes }, message);
    },
  };
}

/** Passes on a new secret, and closes the connections that were made with a former secret. */
function secretsPart({ replica, secrets }: JoinedNode): MemberPart {
  // A leader that has removed itself still owes its answer. Its link ends some seconds later.
  const isKept = (id: NodeId): boolean => {
    const { leaving, removed } = replica.machine.memberMap;
    return isMember(replica, id) || [...leaving, ...removed].some((member) => member.id === id);
  };
  return {
    tick: (nowMs) => {
      secrets.tick(nowMs);
      secrets.hangUpFormer(nowMs, isKept);
    },
  };
}

/** Lets the store use a newer format once the feature level of the cluster permits it. */
function dataFormatPart({ store }: PeerRuntime, replica: Replica, staged: () => void): MemberPart {
  return {
    tick: () => {
      if (permitFormatOf(replica.machine.featureLevel, store)) staged();
    },
  };
}
