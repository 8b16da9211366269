/**
 * Defects in the replica loop: proposals, reads and snapshots between core, machine, disk and
 * peers.
 */
import { inArea } from '../types.ts';

const REPLICA = 'src/node/replica/replica.ts';
const COMPACTOR = 'src/node/replica/log-compactor.ts';
const APPLIER = 'src/node/replica/pacing/applier.ts';
const PROPOSALS = 'src/node/replica/proposals.ts';
const READS = 'src/node/replica/reads.ts';
const SNAPSHOTS = 'src/node/replica/snapshots.ts';
const INSTALLER = 'src/node/replica/snapshot-installer.ts';
const SUBMISSION = 'src/node/replica/proposal-pipeline.ts';

export const replica = inArea('replica', [
  {
    name: 'turn-without-sync',
    file: REPLICA,
    about: 'A Ready that must be synced is committed with a sync.',
    find: 'work.sync ||= ready.mustSync;',
    replace: 'work.sync ||= false;',
  },
  {
    name: 'messages-overtake-the-disk',
    file: REPLICA,
    about: 'Messages that vouch for a write leave after it.',
    find: 'this.#sender.sendAll(ready.messages);\n    const',
    replace: 'this.#sender.sendAll(ready.messages);\n    this.#sender.sendAll(ready.messagesAfterPersist);\n    const',
  },
  {
    name: 'core-told-before-the-disk',
    file: REPLICA,
    about: 'The core hears that a write is done when it is.',
    find: 'work.persisted.push(() => {\n      this.#invariants.recordSynced(lastIndex);\n      this.#core.clock(this.#env.now());\n      this.#core.persisted(seq);',
    replace:
      'this.#core.persisted(seq);\n    work.persisted.push(() => {\n      this.#invariants.recordSynced(lastIndex);',
  },
  {
    name: 'hard-state-not-staged',
    file: REPLICA,
    about: 'Term, vote and commit index go to the disk with the entries of their Ready.',
    find: '      log.setHardState(ready.hardState);\n',
    replace: '',
  },
  {
    name: 'log-cut-before-state-is-durable',
    file: COMPACTOR,
    about: 'The log is compacted only up to the durable state.',
    find: 'const wanted = Math.min(first - 1 + surplus, state.flushed.index);',
    replace: 'const wanted = Math.min(first - 1 + surplus, this.#core.status().applied);',
  },
  {
    name: 'log-cut-under-a-snapshot-on-its-way',
    file: COMPACTOR,
    about: 'The log behind a snapshot that is being sent is kept, or its receiver needs another one, for ever.',
    find: 'const cut = Math.min(wanted, this.#snapshots.oldestIndex);',
    replace: 'const cut = wanted;',
  },
  {
    name: 'meta-record-not-written',
    file: APPLIER,
    about: 'The applied index is stored with the state, in the same unit.',
    find: 'seal(machine.writeMeta(), ',
    replace: 'seal({ index: machine.appliedIndex, term: machine.appliedTerm }, ',
  },
  {
    name: 'read-sees-part-of-an-entry',
    file: 'src/machine/machine.ts',
    about: 'No read begins while an entry is applied in part.',
    find: 'return this.#revisionBefore !== null;',
    replace: 'return false;',
  },
  {
    name: 'renewal-confirmed-behind-its-end',
    file: 'src/machine/lookahead.ts',
    about: 'A renewal is answered early only if no waiting entry may end its lease.',
    find: ' || this.#mayEnd.has(id)',
    replace: '',
  },
  {
    name: 'entry-applied-within-a-read',
    file: APPLIER,
    about: 'No entry is applied between two steps of a read.',
    find: 'if (!this.#canApply || longReads.isReading) return;',
    replace: 'if (!this.#canApply) return;',
  },
  {
    name: 'log-kept-under-snapshot',
    file: INSTALLER,
    about: 'A snapshot that is switched to replaces the log (Raft §7).',
    find: '    if (snapshot !== null) this.#options.store.log.reset(meta.index, meta.term);\n',
    replace: '',
  },
  {
    name: 'applied-to-the-state-before-a-snapshot',
    file: INSTALLER,
    about: 'While the state of a snapshot is read in nothing is applied: the machine of before is of the past.',
    find: "return this.#phase === 'loading';",
    replace: 'return false;',
  },
  {
    name: 'result-of-another-entry',
    file: PROPOSALS,
    about:
      'An entry answers the proposal at its index only if it is of the same term: another leader may have put another one there.',
    find: 'if (waiter.term !== term) drop(waiter.proposal);',
    replace: 'if (waiter.term === 0) drop(waiter.proposal);',
  },
  {
    name: 'outcome-none-told-of-an-appended-entry',
    file: PROPOSALS,
    about: 'An appended entry may still take effect: its outcome is unknown.',
    find: "waiter.proposal.done(outcomeUnknown('the entry was appended but not committed in time'), null);",
    replace: 'waiter.proposal.done(noLeader(), null);',
  },
  {
    name: 'forwarded-and-forwarded-again',
    file: PROPOSALS,
    about: 'A forwarded write whose leader was lost is not retried automatically: it could be applied twice.',
    find: `        (forwarded.proposals[i] as Proposal).done(
          outcomeUnknown('the leader went away after the write was forwarded'),
          null,
        );`,
    replace: '        this.putBack([forwarded.proposals[i] as Proposal]);',
  },
  {
    name: 'proposals-without-bound',
    file: PROPOSALS,
    about: 'Every queue has a bound.',
    find: 'this.pending >= factor * this.#limits.maxPending ||',
    replace: '',
  },
  {
    name: 'closing-leaves-callers-waiting',
    file: PROPOSALS,
    about: 'Every proposal ends exactly once.',
    find: '      waiter.proposal.done(unknown, null);\n',
    replace: '',
  },
  {
    name: 'answer-to-an-earlier-process',
    file: SUBMISSION,
    about: 'An answer to the process that was here before the restart is none to this one.',
    find: '    if (frame.bootEpoch !== bootEpoch) return;\n',
    replace: '',
  },
  {
    name: 'malformed-command-enters-the-log',
    file: SUBMISSION,
    about: 'A command that cannot be applied never enters the log: it would stop every replica.',
    find: 'if (command instanceof KvorumError) return answer(position, { error: command, result: null, retry: false });',
    replace: 'if (command instanceof KvorumError) return proposals.add({ data, deadline, done: () => undefined });',
  },
  {
    name: 'read-before-its-index-is-applied',
    file: READS,
    about: 'A confirmed read waits until its index is applied here (thesis §6.4).',
    find: '      if (first.index > index) return;\n',
    replace: '',
  },
  {
    name: 'read-joins-the-round-under-way',
    file: READS,
    about: 'A read that comes while a round is under way joins the next one (thesis §6.4).',
    find: 'if (!isStale) this.#queue.push(read);',
    replace: 'if (!isStale) (this.#rounds.at(-1)?.reads ?? this.#queue).push(read);',
  },
  {
    name: 'answer-of-an-earlier-round',
    file: READS,
    about: 'A token of a round before says nothing about the reads of this one.',
    find: ' && this.#rounds[0]!.token <= token',
    replace: '',
  },
  {
    name: 'answer-confirms-all-rounds-in-flight',
    file: READS,
    about: 'With several rounds in flight, the answer to the oldest is too old for the later ones.',
    find: '      const round = this.#rounds.shift()!;\n',
    replace: `      const round = this.#rounds.shift()!;
      round.reads.push(...this.#rounds.splice(0).flatMap(({ reads }) => reads));
`,
  },
  {
    name: 'chunk-after-a-lost-one',
    file: SNAPSHOTS,
    about: 'With several chunks in flight, those after a lost one would leave a gap in the state.',
    find: 'incoming.seq !== seq || ',
    replace: '',
  },
  {
    name: 'chunks-of-two-transfers-mixed',
    file: SNAPSHOTS,
    about: 'A chunk belongs to the transfer that it names, boot epoch of the sender included.',
    find: '    if (incoming.bootEpoch !== bootEpoch || incoming.transfer !== transfer) return;\n',
    replace: '',
  },
  {
    name: 'answer-to-another-chunk',
    file: 'src/node/replica/chunk-window.ts',
    about: 'An answer that comes twice does not stand for the next chunk, let alone for the last.',
    find: '(chunk) => chunk.seq === seq',
    replace: '(chunk) => chunk.seq >= seq',
  },
  {
    name: 'stalled-transfer-never-ends',
    file: SNAPSHOTS,
    about: 'A transfer without an answer fails after a while, and is begun anew.',
    find: 'if (!outgoing.reading && now - outgoing.heardAt > this.#times.stalledAfterMs) this.#fail(outgoing);',
    replace: '',
  },
  {
    name: 'boot-epoch-not-on-disk',
    file: 'src/node/identity/identity.ts',
    about: 'Nothing is sent before the new boot epoch is on disk, or a restart could use the same one twice.',
    find: '  await commit(store);\n',
    replace: '',
  },
  {
    name: 'repair-forgets-the-log',
    file: 'src/raft/follower.ts',
    about: 'A repair keeps the acknowledged entries after its snapshot.',
    find: '    state.restored = snapshot;',
    replace: `    state.commit = index;
    state.writes.clip(index);
    state.log.reset(index, term, index);
    state.configurations.reset(index, snapshot.configuration);
    state.snapshot = snapshot;`,
  },
  {
    name: 'start-ignores-the-sum',
    file: 'src/node/replica/load-machine.ts',
    about: 'A start finds a missing or altered record by the sum of the state.',
    find: '  checkSum(machine.restoredSum, flushed);',
    replace: '',
  },
  {
    name: 'snapshot-ignores-the-sum',
    file: 'src/node/replica/repair/verified-snapshot.ts',
    about: 'A state that lacks a record is neither sent whole nor taken for intact.',
    find: 'if (read.done && isGapless) checkSum(sum.value, snapshot.position);',
    replace: '',
  },
  {
    name: 'verdict-is-ignored',
    file: 'src/node/replica/replica-comparison.ts',
    about: 'A member that differs from a majority is marked.',
    find: 'if (outvoted.has(this.#options.id)) this.#options.outvoted(index);',
    replace: '',
  },
]);
