/** Defects in the commit of a follower that is a quorum with its leader (ADR 0092). */
import { inArea } from '../types.ts';

const PAIR = 'src/raft/pair-commit.ts';
const STATE = 'src/raft/state.ts';
const LEADER = 'src/raft/leader.ts';
const PIPELINE = 'src/node/replica/proposal-pipeline.ts';
const PROPOSALS = 'src/node/replica/proposals.ts';

export const pairs = [
  ...inArea('raft', [
    {
      name: 'vouch-before-the-disk',
      file: PAIR,
      about: 'A leader vouches only for what is on its own disk.',
      find: 'const index = log.persisted;',
      replace: 'const index = log.lastIndex;',
    },
    {
      name: 'vouch-to-any-follower',
      file: PAIR,
      about: 'Only a follower that is a quorum with the leader gets a vouch.',
      find: '    if (!isQuorumWith(state, progress.id)) continue;\n',
      replace: '',
    },
    {
      name: 'vouch-before-first-commit',
      file: PAIR,
      about: 'A leader vouches only after it has committed an entry of its term.',
      find: '  if (!leadership.committedInTerm) return;\n',
      replace: '',
    },
    {
      name: 'vouch-under-an-open-change',
      file: PAIR,
      about: 'A leader vouches only under a committed configuration.',
      find: '!state.configurationCommitted || ',
      replace: '',
    },
    {
      name: 'vouch-under-a-joint-configuration',
      file: PAIR,
      about: 'A leader does not vouch under a joint configuration.',
      find: ' || isJoint(state.configuration)',
      replace: '',
    },
    {
      name: 'vouch-without-a-caller',
      file: PAIR,
      about: 'Reads wait for a vouched entry, so a caller at a follower must gain by it.',
      find: 'leadership.awaitedIndex <= readableIndex(state, leadership)',
      replace: 'leadership.awaitedIndex < 0',
    },
    {
      name: 'vouch-to-slow-disks',
      file: PAIR,
      about: 'Reads do not wait for the slow disks of followers.',
      find: 'isLong(leadership.roundTrip.ms, nowMs)',
      replace: 'isLong(Infinity, nowMs)',
    },
    {
      name: 'pair-commits-before-the-disk',
      file: PAIR,
      about: 'A follower commits a vouched entry only when it is on its own disk.',
      find: 'Math.min(state.vouchedIndex, state.log.persisted)',
      replace: 'state.vouchedIndex',
    },
    {
      name: 'vouch-outlives-its-term',
      file: STATE,
      about: 'A vouch says nothing about the entries of a later leader.',
      find: '    this.vouchedIndex = 0;\n',
      replace: '',
    },
    {
      name: 'leader-reads-without-vouched-entries',
      file: LEADER,
      about: 'A read at the leader has the entries that a follower may have committed.',
      find: 'attach(round, readableIndex(state, leadership))',
      replace: 'attach(round, state.commit)',
    },
    {
      name: 'follower-reads-without-vouched-entries',
      file: LEADER,
      about: 'A read at a follower has the entries that the other follower may have committed.',
      find: 'read, readableIndex(state, leadership), state.round + 1',
      replace: 'read, state.commit, state.round + 1',
    },
    {
      name: 'read-waits-for-a-lost-entry',
      file: STATE,
      about: 'A read whose index may never be reached is refused when its leader is gone.',
      find: 'index <= this.commit ? this.readStates',
      replace: 'index >= 0 ? this.readStates',
    },
    {
      name: 'read-uses-an-earlier-report',
      file: LEADER,
      about: 'Only a report from after the start of a read shows what a follower had acknowledged.',
      find: 'leadership), state.round + 1',
      replace: 'leadership), state.round',
    },
    {
      name: 'read-passes-a-stored-entry',
      file: 'src/raft/vouched-reads.ts',
      about: 'A read waits for a vouched entry that a follower has stored.',
      find: 'storedIndex <= commit ? round : 0',
      replace: 'storedIndex >= 0 ? round : 0',
    },
    {
      name: 'follower-reports-its-commit-index',
      file: 'src/raft/follower.ts',
      about: 'A follower reports what it has stored, because a restart can lower its commit index.',
      find: 'storedIndex = Math.max(commit, log.persisted)',
      replace: 'storedIndex = commit',
    },
    {
      name: 'reads-wait-for-stalled-followers',
      file: LEADER,
      about: 'Reads go on while no follower can store a vouched entry.',
      find: '  releaseVouchedReads(state, leadership);\n',
      replace: '',
    },
    {
      name: 'learner-misses-a-vouched-commit',
      file: LEADER,
      about: 'A member without a vouch learns of the commit at once, since its reads wait for it.',
      find: 'if (wasVouched) announceCommit',
      replace: 'if (wasVouched && index < 0) announceCommit',
    },
    {
      name: 'repair-keeps-uncommitted-bytes',
      file: 'src/raft/follower.ts',
      about: 'A leader that is repaired by a follower which is ahead releases the committed bytes.',
      find: 'commitAsLeader(state, state.leadership, index)',
      replace: 'state.commitTo(index)',
    },
  ]),
  ...inArea('replica', [
    {
      name: 'vouch-to-a-silent-follower',
      file: 'src/raft/pair-commit.ts',
      about: 'A follower that does not respond gets no vouch, because reads would wait for its report.',
      find: 'SILENT_HEARTBEATS = 2',
      replace: 'SILENT_HEARTBEATS = 200',
    },
    {
      name: 'places-without-distance',
      file: PIPELINE,
      about: 'Members without distance send no further frames.',
      find: 'const MIN_PAIR_ROUND_TRIP_MS = 1;',
      replace: 'const MIN_PAIR_ROUND_TRIP_MS = 0;',
    },
    {
      name: 'damaged-follower-answers',
      file: 'src/node/replica/replica.ts',
      about: 'A state that may be wrong answers no caller.',
      find: '!isDropped && this.#maySpread',
      replace: '!isDropped',
    },
    {
      name: 'place-of-another-term-answers',
      file: PROPOSALS,
      about: 'The entry that has replaced that of a proposal does not answer it.',
      find: 'placed?.term !== term',
      replace: 'placed === undefined',
    },
    {
      name: 'places-outlive-their-request',
      file: PROPOSALS,
      about: 'A follower that applies nothing does not collect places.',
      find: 'this.#placed.delete(index)',
      replace: 'this.#placed.get(index)',
    },
    {
      name: 'gate-counts-early-callers-twice',
      file: 'src/node/replica/batch-gate.ts',
      about: 'The next batch does not wait for callers that have returned already.',
      find: 'last.queuedBefore ?? queued',
      replace: 'queued',
    },
  ]),
];
