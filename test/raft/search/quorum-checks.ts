/** Checks of what could follow from a state, if only some nodes or only the disks were left. */
import assert from 'node:assert/strict';
import { decodeConfiguration } from '../../../src/raft/configuration.ts';
import type { Entry } from '../../../src/raft/types.ts';
import { Random } from '../../../src/testing/random.ts';
import { isQuorum } from '../../support/invariants/world.ts';
import { subsetsOf, type ClusterState } from './cluster-state.ts';
import { textOf, type NodeState } from './node-states.ts';
import type { TinyHost } from './tiny-host.ts';

/** Fifty election time-outs. */
const RECOVERY_TICKS = 300;
const MAX_TURNS = 1000;

const isConfig = ({ kind }: Entry): boolean => kind === 'config';

function isQuorumOf({ data }: Entry, nodes: readonly NodeState[]): boolean {
  return isQuorum(decodeConfiguration(data), (id) => nodes.some((node) => node.id === id));
}

/** After a power failure, no node without the committed entries could win, voter or not. */
export function checkDisks({ nodes, history }: ClusterState): void {
  const rankOf = ({ diskLog }: NodeState): number => diskLog.at(-1)!.term * 1000 + diskLog.length;
  for (const node of nodes.filter(({ diskLog }) => !textOf(diskLog).startsWith(history.committed))) {
    const granting = nodes.filter((other) => rankOf(other) <= rankOf(node));
    assert(!isQuorumOf(node.diskLog.findLast(isConfig)!, granting), 'a node without a committed entry could win');
  }
}

/** Returns the smallest sets that are quorums of the committed configuration and all later ones. */
export function smallestQuorums({ nodes, history }: ClusterState): NodeState[][] {
  const complete = nodes.find(({ log }) => textOf(log).startsWith(history.committed))!;
  const committed = complete.log.slice(0, history.commit).findLast(isConfig)!;
  const open = [...new Set([committed, ...nodes.flatMap(({ log }) => log.slice(committed.index).filter(isConfig))])];
  const quorums: NodeState[][] = [];
  for (const set of subsetsOf(nodes)) {
    const isSmallest = !quorums.some((quorum) => quorum.every((node) => set.includes(node)));
    if (isSmallest && open.every((entry) => isQuorumOf(entry, set))) quorums.push(set);
  }
  return quorums;
}

/** Left alone, these nodes must elect a voter, end the change of the members, and commit. */
export function checkRecovery(hosts: readonly TinyHost[], committed: string): void {
  const random = new Random(1);
  for (const host of hosts) host.random = () => random.float();
  const writtenTerms = new Set<number>();
  for (let turn = 0; turn < RECOVERY_TICKS * hosts.length; turn++) {
    const host = hosts[turn % hosts.length]!;
    const { term } = host.core.status();
    if (!writtenTerms.has(term) && host.core.proposeNoop() !== null) writtenTerms.add(term);
    host.take({ type: 'tick' });
    deliverAll(hosts);
    const { configuration, lastIndex, role, term: termNow } = host.core.status();
    const { voters, votersOutgoing, learners } = configuration;
    if (role !== 'leader' || !writtenTerms.has(termNow) || votersOutgoing.length > 0 || !voters.includes(host.id))
      continue;
    const members = hosts.filter(({ id }) => voters.includes(id) || learners.includes(id));
    if (members.some(({ core }) => core.status().applied !== lastIndex)) continue;
    for (const { disk } of members) assert(textOf(disk.log).startsWith(committed), 'a committed entry is lost');
    return;
  }
  assert.fail(`the quorum ${hosts.map(({ id }) => id).join('')} does not recover`);
}

function deliverAll(hosts: readonly TinyHost[]): void {
  for (let turn = 0; turn < MAX_TURNS; turn++) {
    const busy = hosts.find(({ sent, writes }) => sent.length + writes.length > 0);
    if (busy === undefined) return;
    busy.take({ type: 'sync' });
    for (const message of busy.sent.splice(0))
      hosts.find(({ id }) => id === message.to)?.take({ type: 'step', message });
  }
  assert.fail('the messages do not end');
}
