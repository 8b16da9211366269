/**
 * Decides whether a node may serve (ADR 0076). Pure: startup.ts gathers the facts, and acts.
 *
 * Machines boot by themselves, with empty disks, old disks or images. After `kvorum recover` on n3,
 * the old disks of n1 and n2 are a majority, and would grant the locks that n3 has granted. But n3
 * may as well be a drill, which must stop nobody. So silence never stops a node, and neither does a
 * cluster beside which its own has worked.
 */

/** The data directory belongs to no cluster. */
export interface EmptyFacts {
  readonly data: 'empty';
  /** The options let the node form a cluster, join one, or do either. */
  readonly may: 'form' | 'join' | 'either';
  readonly hasMetCluster: boolean;
  /** A sole first member waits for the dials of a cluster that has a member at its address. */
  readonly isListening: boolean;
  /** There are backups, or their list is awaited. */
  readonly mayHaveBackups: boolean;
  /** A silent address in `join` may still lead to a cluster. */
  readonly isSearching: boolean;
}

/** A restore or recovery has made the data directory, and its member has never served. */
export interface RestoredFacts {
  readonly data: 'restored';
  /** Another cluster at an address of the options. `yielding`: restored too, and about to stop. */
  readonly rival: 'none' | 'yielding' | 'prevailing';
  readonly hasTriedAll: boolean;
  /** The member still awaits a node without data, as a sign that the operator has chosen it. */
  readonly awaitsEmptyNode: boolean;
}

export interface MemberFacts {
  readonly data: 'member';
  /** `looking`: it has restarted, and does not vote yet. `led`: it has known a leader since. */
  readonly stage: 'looking' | 'electing' | 'led';
  readonly isAlone: boolean;
  /** With `voters`: the other members are spares, so this member can elect itself. */
  readonly isSoleVoter: boolean;
  /** What the linked members say of a leader. `untold`: one of them may have one. */
  readonly links: 'none' | 'leaderless' | 'untold' | 'led';
  /** `late`: an address has been silent for the time of one dial. `over`: for three, or none is. */
  readonly dials: 'open' | 'late' | 'over';
  /** A member is finding out whether this node runs on a copy: see process-conflicts.ts. */
  readonly isDoubted: boolean;
  /** A cluster that is not tolerated continues the data of this member. */
  readonly hasSuccessor: boolean;
  /** `join` leads to an untolerated sibling or unrelated cluster; with `voters`, or successor. */
  readonly hasRivalAtJoin: boolean;
  /** A cluster knows this member under another key, or with newer data. */
  readonly isDisowned: boolean;
}

export type StartFacts = EmptyFacts | RestoredFacts | MemberFacts;

export type WaitReason = 'listening' | 'backups' | 'search' | 'rival' | 'empty-node' | 'doubted' | 'dials';
export type StopReason = 'cluster-exists' | 'rival' | 'disowned' | 'rival-at-join' | 'successor';

export type StartDecision =
  | { readonly action: 'form' | 'join' | 'serve' }
  | { readonly action: 'wait'; readonly reason: WaitReason }
  | { readonly action: 'stop'; readonly reason: StopReason };

const SERVE: StartDecision = { action: 'serve' };
const wait = (reason: WaitReason): StartDecision => ({ action: 'wait', reason });
const stop = (reason: StopReason): StartDecision => ({ action: 'stop', reason });

export function decideStart(facts: StartFacts): StartDecision {
  if (facts.data === 'empty') return decideEmpty(facts);
  return facts.data === 'restored' ? decideRestored(facts) : decideMember(facts);
}

function decideEmpty({ may, hasMetCluster, isListening, mayHaveBackups, isSearching }: EmptyFacts): StartDecision {
  if (may === 'join' || hasMetCluster) return may === 'form' ? stop('cluster-exists') : { action: 'join' };
  // This reason comes first, because it needs a person.
  if (mayHaveBackups) return wait('backups');
  if (isListening) return wait('listening');
  return isSearching ? wait('search') : { action: 'form' };
}

function decideRestored({ rival, hasTriedAll, awaitsEmptyNode }: RestoredFacts): StartDecision {
  if (rival === 'prevailing') return stop('rival');
  if (rival === 'yielding' || !hasTriedAll) return wait('rival');
  return awaitsEmptyNode ? wait('empty-node') : SERVE;
}

function decideMember(facts: MemberFacts): StartDecision {
  const { stage, isAlone, links, dials, hasSuccessor } = facts;
  // A member that is alone is its own majority, so its leader proves nothing.
  if (isAlone && facts.isDisowned) return stop('disowned');
  if (stage === 'led' || links === 'led') return SERVE;
  const isSucceeded = hasSuccessor && !isAlone && links !== 'untold';
  // After a power failure, the successor may boot a moment later. A member without links goes on:
  // it can elect nobody, and has not heard what the others tolerate.
  if (stage === 'electing') return isSucceeded && links !== 'none' ? stop('successor') : SERVE;
  // Copies of two members would be a majority, so this wait has no limit of its own.
  if (facts.isDoubted) return wait('doubted');
  // A stop lasts, so a busy member that may have a leader gets more time to answer.
  if (dials === 'open' || (dials === 'late' && hasSuccessor)) return wait('dials');
  const isByItself = isAlone || (facts.isSoleVoter && links === 'none');
  if (isByItself && facts.hasRivalAtJoin) return stop('rival-at-join');
  return isSucceeded ? stop('successor') : SERVE;
}
