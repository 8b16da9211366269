/**
 * Tries every disturbance at every step of a change of the members, on the shipped core. Random
 * seeds seldom hit a state that needs a fault at one certain message.
 *
 * `KVORUM_DISTURBANCES=2` tries all pairs. It is no proof: messages have one order, and recovery is
 * checked with one schedule, from one state of each kind.
 */
import { hash } from 'node:crypto';
import { expect, test } from 'vitest';
import { EMPTY_CONFIGURATION, encodeConfiguration } from '../../../src/raft/configuration.ts';
import type { Entry, MemberChange } from '../../../src/raft/types.ts';
import { ClusterState, type History } from './cluster-state.ts';
import { eventOf, NodeStates, textOf } from './node-states.ts';
import { checkDisks, checkRecovery, smallestQuorums } from './quorum-checks.ts';
import type { Input } from './tiny-host.ts';

const DISTURBANCES = Number(process.env['KVORUM_DISTURBANCES'] ?? 1);

/** Node a leads a calm cluster, and gets `inputs`. */
interface Scene {
  readonly voters: string;
  readonly learners?: string;
  readonly inputs: readonly Input[];
  readonly compacts?: boolean;
  /** A follower must be the first to commit an entry in some states. */
  readonly hasPairs?: boolean;
}

function change(roles: Readonly<Record<string, MemberChange['to']>>): Input[] {
  return [{ type: 'change', changes: Object.entries(roles).map(([id, to]) => ({ id, to })) }];
}

const FORWARDED: Input = { type: 'forwarded', from: 'b' };

const SCENES: Readonly<Record<string, Scene>> = {
  'a spare replaces a follower': { voters: 'abc', learners: 'd', inputs: change({ c: 'learner', d: 'voter' }) },
  'a spare replaces the leader': { voters: 'abc', learners: 'd', inputs: change({ a: 'learner', d: 'voter' }) },
  'the leader hands over': { voters: 'abc', inputs: [{ type: 'write' }, { type: 'transfer', to: 'b' }] },
  'a follower commits': { voters: 'abc', inputs: [FORWARDED, { type: 'sync' }, FORWARDED], hasPairs: true },
  'a follower commits, and a spare replaces it': {
    voters: 'abc',
    learners: 'd',
    inputs: [FORWARDED, { type: 'sync' }, ...change({ b: 'learner', d: 'voter' }), FORWARDED],
    hasPairs: true,
  },
  'a founder withdraws': { voters: 'a', learners: 'bc', inputs: change({ a: 'removed', b: 'voter', c: 'voter' }) },
  'a voter is removed': { voters: 'abc', inputs: change({ c: 'removed' }), compacts: true },
  'one voter remains': { voters: 'abc', inputs: change({ b: 'learner', c: 'learner' }) },
};

function setUp({ voters, learners = '', inputs, compacts = false }: Scene): [NodeStates, ClusterState] {
  const configuration = { ...EMPTY_CONFIGURATION, voters: voters.split(''), learners: learners.split('') };
  const log: Entry[] = [{ index: 1, term: 1, kind: 'config', data: encodeConfiguration(configuration) }];
  const hardState = { term: 1, vote: null, commit: 1 };
  const states = new NodeStates({ base: 0, log, hardState, configurations: [{ index: 1, configuration }] }, compacts);
  const nodes = (voters + learners).split('').map((id) => states.first(id));
  const history = { commit: 1, committed: textOf(log), term: 1, leaders: {}, readFloor: null };
  let calm = new ClusterState(states, nodes, history).after('a', eventOf({ type: 'timeout' }));
  for (let next = calm.next(); next !== null; next = next.next()) calm = next;
  expect(calm.nodes[0]!.isLeader).toBe(true);
  return [states, inputs.reduce((state, input) => state.after('a', eventOf(input)), calm)];
}

/** Whether a follower has committed an entry before the leader that has appended it. */
function isFollowerAhead({ nodes }: ClusterState): boolean {
  const leaders = nodes.filter(({ isLeader }) => isLeader);
  return nodes.some(({ commit, log }) =>
    leaders.some((leader) => commit > leader.commit && log[commit - 1]!.term === leader.term),
  );
}

/** Counts the states. Throws at the first violation, with the steps to it. */
function search(states: NodeStates, start: ClusterState): { readonly all: number; readonly ahead: number } {
  let ahead = 0;
  const [visited, checked] = [new Set<string>(), new Set<string>()];
  const isNew = (set: Set<string>, key: string): boolean => set.size < set.add(key).size;
  const histories = new WeakMap<History, string>();
  const keyOf = (history: History): string =>
    histories.get(history) ?? histories.set(history, JSON.stringify(history)).get(history)!;
  const check = (state: ClusterState): void => {
    const { history, nodes } = state;
    if (isNew(checked, `disks ${history.committed} ${nodes.map(({ diskKind }) => diskKind).join()}`)) checkDisks(state);
    if (!isNew(checked, `cluster ${history.commit} ${nodes.map(({ kind }) => kind).join()}`)) return;
    for (const quorum of [...smallestQuorums(state), nodes]) {
      if (!isNew(checked, `quorum ${quorum.map(({ kind }) => kind).join()}`)) continue;
      const hosts = quorum.map((node) => states.hostOf(node));
      checkRecovery(hosts, history.committed);
    }
  };
  /** Yields the states of an undisturbed run, up to the first that an earlier run has reached. */
  function* run(from: ClusterState): Generator<ClusterState> {
    for (let next: ClusterState | null = from; next !== null; next = next.next()) {
      const state = next;
      if (!isNew(visited, hash('md5', state.key + keyOf(state.history), 'binary'))) return;
      state.check(() => check(state));
      if (isFollowerAhead(state)) ahead++;
      yield state;
    }
  }
  let frontier = [...run(start)];
  for (let level = 1; level <= DISTURBANCES; level++) {
    const reached: ClusterState[] = [];
    for (const from of frontier)
      for (const disturbed of from.disturbances())
        for (const state of run(disturbed)) if (level < DISTURBANCES) reached.push(state);
    frontier = reached;
  }
  return { all: visited.size, ahead };
}

test.each(Object.entries(SCENES))(
  `while %s, no ${DISTURBANCES} disturbances break safety, and each smallest quorum recovers`,
  { timeout: DISTURBANCES > 1 ? 3_600_000 : 120_000 },
  (_, scene) => {
    const { all, ahead } = search(...setUp(scene));
    expect(all).toBeGreaterThan(1000);
    expect(ahead > 0).toBe(scene.hasPairs === true);
  },
);
