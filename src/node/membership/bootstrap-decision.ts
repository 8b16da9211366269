/**
 * Decides the next step of a fresh node that forms a static cluster. Pure: the input is what the
 * node knows of itself and of the connected first members.
 *
 * Two phases ensure that no crash and no wiped disk, at any time, can create two clusters:
 *
 * 1. A node that sees **every** first member fresh computes the map from names, addresses and peer
 *    ids only. It binds itself to this map on disk: a *proposal*. It binds itself to another one
 *    only if the first one is void (map-proposal.ts).
 * 2. A node that sees every first member bound to the same map *adopts* the map on disk. Only then
 *    does it take part in elections. A node that sees an adopted map with its own name adopts it,
 *    too.
 *
 * Why this is safe: every identity in an adopted map was bound to it, and an identity is bound to
 * one map at a time. So no identity votes in the clusters of two maps. A member that was wiped in
 * between has a new identity, which is in no map.
 *
 * The map carries the feature level that every first member supports. A node does not bind itself
 * to the level: it becomes log entries that Raft commits or drops (first-entry.ts). So first
 * members may adopt different levels.
 */
import { reachableOrNull } from '../identity/addresses.ts';
import type { ErrorCode } from '../../errors.ts';
import { parseFeatureLevel } from '../../machine/feature-level.ts';
import { describeMembers, makeClusterMap, withFeatureLevel, type ClusterMap } from '../records/cluster-map.ts';

/** State of a node's bootstrap, as it sends it to its peers. */
export interface BootstrapFacts {
  readonly name: string;
  readonly id: string;
  readonly peerId: string;
  /** Name and peer address of every first member, as this node was started with, sorted by name. */
  readonly initialCluster: readonly (readonly [name: string, address: string])[];
  /** Map that the node is bound to on disk. */
  readonly proposal: ClusterMap | null;
  /** Map that the node has adopted on disk: its data belongs to this cluster. */
  readonly map: ClusterMap | null;
  /** Highest feature level that the node supports. Absent once the node has a map. */
  readonly featureLevel?: number;
  /** The node may not form a cluster now. Peers stay unbound, so that they can still join one. */
  readonly isHeld?: boolean;
}

export type Decision =
  | {
      readonly type: 'wait';
      /**
       * First members that are not connected. If it is empty, `unbound` lists the members that have
       * not bound themselves to the map yet.
       */
      readonly missing: readonly string[];
      readonly unbound: readonly string[];
    }
  | { readonly type: 'propose'; readonly map: ClusterMap }
  | { readonly type: 'adopt'; readonly map: ClusterMap }
  | Conflict;

export interface Conflict {
  readonly type: 'conflict';
  readonly code: ErrorCode;
  readonly message: string;
}

/** `others`: the newest facts of each connected peer. */
export function decide(own: BootstrapFacts, others: readonly BootstrapFacts[]): Decision {
  if (own.map !== null) return { type: 'adopt', map: own.map };
  for (const other of others) {
    const clash = conflictBetween(own, other);
    if (clash !== null) return clash;
  }
  const byName = new Map<string, BootstrapFacts>();
  for (const other of others) {
    const twin = byName.get(other.name);
    if (twin !== undefined) return twoOfOneName(other.name, twin.peerId, other.peerId);
    byName.set(other.name, other);
  }
  let adopted: { readonly by: string; readonly map: ClusterMap } | null = null;
  for (const { name, map } of others) {
    if (map === null) continue;
    if (adopted !== null && adopted.map.clusterId !== map.clusterId) {
      return conflict(
        `${adopted.by} belongs to cluster ${adopted.map.clusterId}, but ${name} to cluster ${map.clusterId}: decide which of the two is to ` +
          'live, and move the data of the other aside',
      );
    }
    adopted = { by: name, map };
  }
  if (adopted !== null) return { type: 'adopt', map: adopted.map };
  const names = own.initialCluster.map(([name]) => name).filter((name) => name !== own.name);
  const missing = names.filter((name) => !byName.has(name));
  if (own.proposal !== null) {
    const { clusterId } = own.proposal;
    const unbound = names.filter((name) => byName.get(name)?.proposal?.clusterId !== clusterId);
    if (unbound.length === 0) return { type: 'adopt', map: withFeatureLevel(own.proposal, commonLevel(own, others)) };
    return { type: 'wait', missing, unbound: unbound.filter((name) => byName.has(name)) };
  }
  if (missing.length > 0) return { type: 'wait', missing, unbound: [] };
  const held = [own, ...others].filter(({ isHeld }) => isHeld === true).map(({ name }) => name);
  if (held.length > 0) return { type: 'wait', missing, unbound: held };
  const map = makeClusterMap(
    own.initialCluster.map(([name, address]) => {
      const { id, peerId } = byName.get(name) ?? own;
      return { name, address, id, peerId };
    }),
  );
  const bound = others.find((other) => other.proposal !== null && other.proposal.clusterId !== map.clusterId);
  if (bound !== undefined) return wipedMeanwhile(`${bound.name} has bound itself to other identities`);
  return { type: 'propose', map };
}

/** Highest feature level that all these nodes support. */
function commonLevel(own: BootstrapFacts, others: readonly BootstrapFacts[]): number {
  return Math.min(...[own, ...others].map(({ featureLevel }) => parseFeatureLevel(featureLevel)));
}

/**
 * Returns why these two nodes can never be first members of one cluster, or null. Both nodes find a
 * conflict, though perhaps with another message. Admission uses it too, so each node learns the
 * reason.
 */
export function conflictBetween(own: BootstrapFacts, other: BootstrapFacts): Conflict | null {
  if (other.name === own.name) return twoOfOneName(own.name, own.peerId, other.peerId);
  if (other.map !== null) return conflictWithMap(own, other, other.map);
  if (own.map !== null) return conflictWithMap(other, own, own.map);
  const mine = describeInitial(own);
  const theirs = describeInitial(other);
  if (mine !== theirs) {
    return conflict(
      `${own.name} was started with the initial cluster ${mine}, ${other.name} with ${theirs}: start all first members with the same`,
    );
  }
  if (!own.initialCluster.some(([name]) => name === other.name)) {
    return conflict(`${other.name} is not in the initial cluster ${mine}: start it with a name from there`);
  }
  if (own.proposal !== null && other.proposal !== null && own.proposal.clusterId !== other.proposal.clusterId) {
    return wipedMeanwhile(`${own.name} and ${other.name} have bound themselves to different identities`);
  }
  for (const [bound, asked] of [
    [own, other],
    [other, own],
  ] as const) {
    const record = bound.proposal?.members.find((member) => member.name === asked.name);
    if (record !== undefined && record.peerId !== asked.peerId) {
      return wipedMeanwhile(`${asked.name} has lost its data directory since ${bound.name} saw it first`);
    }
  }
  return null;
}

/** Conflict between `member`, which belongs to `map`, and `fresh`, which has no cluster yet. */
function conflictWithMap(fresh: BootstrapFacts, member: BootstrapFacts, map: ClusterMap): Conflict | null {
  const record = map.members.find(({ name }) => name === fresh.name);
  if (record === undefined) {
    const address =
      reachableOrNull(map.members.find(({ name }) => name === member.name)?.address) ??
      reachableOrNull(fresh.initialCluster.find(([name]) => name === member.name)?.[1]) ??
      'HOST:PORT';
    const emptied = fresh.proposal === null ? '' : ' and an empty data directory';
    return conflict(
      `${member.name} already belongs to the cluster ${map.clusterId} of ${describeMembers(map)}, in which there is no ${fresh.name}: ` +
        `to add ${fresh.name} to this cluster, start it with --join ${address}${emptied}; to form a new cluster, stop all members of this one, ` +
        'and move their data aside',
    );
  }
  if (record.peerId !== fresh.peerId) return replaced(fresh.name, record.peerId, fresh.peerId);
  if (fresh.proposal !== null && fresh.proposal.clusterId !== map.clusterId) {
    return conflict(
      `${fresh.name} has bound itself to the cluster ${fresh.proposal.clusterId}, but ${member.name} belongs to ${map.clusterId}: ` +
        `start ${fresh.name} with an empty data directory and have it replaced`,
    );
  }
  return null;
}

/** Conflict for a node that has the name of a member, but another identity. */
export function replaced(name: string, expected: string, found: string): Conflict {
  return {
    type: 'conflict',
    code: 'ERR_MEMBER_REPLACED',
    message:
      `${name} is a member of this cluster with the peer id ${expected}, but this node has the peer id ${found}: its data directory was ` +
      `wiped or is another one. A wiped member may have voted and must not vote again. If the old data directory still exists, start ${name} ` +
      `with it; otherwise replace the old member: start this node with --join and --replace ${name}`,
  };
}

function twoOfOneName(name: string, one: string, two: string): Conflict {
  return conflict(`two nodes call themselves ${name} (peer ids ${one} and ${two}): give each its own name`);
}

/**
 * Conflict before any node has adopted a map. No node has voted or stored anything yet, so starting
 * over loses nothing.
 */
function wipedMeanwhile(what: string): Conflict {
  return conflict(
    `${what}, before the cluster was formed. Nothing has been stored yet: stop all first members, empty their data directories, and start ` +
      'them again',
  );
}

function conflict(message: string): Conflict {
  return { type: 'conflict', code: 'ERR_BOOTSTRAP_CONFLICT', message };
}

function describeInitial(facts: BootstrapFacts): string {
  return facts.initialCluster.map(([name, address]) => `${name}=${address}`).join(',');
}

export function sortedInitialCluster(initialCluster: Readonly<Record<string, string>>): [string, string][] {
  return Object.entries(initialCluster).sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0));
}
