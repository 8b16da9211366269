/**
 * Seeded defects of flows: each takes back a part of one of their three rules. The generated flows
 * must find each of them.
 */
import { inArea } from '../types.ts';

const ORDER = 'src/kit/flow/run/replay/result-order.ts';

export const flows = inArea('flows', [
  {
    name: 'throw-ends-replay',
    file: 'src/kit/flow/run/replay/replay.ts',
    about: 'A throw before the end of the journal holds the run.',
    find: 'this.#outcome ??= outcome;',
    replace:
      'this.#outcome ??= outcome; if (outcome.error !== undefined) for (const names of [unasked, this.positions.owed]) names.clear();',
  },
  {
    name: 'return-ends-replay',
    file: 'src/kit/flow/run/replay/replay.ts',
    about: 'A return before the end of the journal holds the run.',
    find: 'this.#outcome ??= outcome;',
    replace:
      'this.#outcome ??= outcome; if (outcome.error === undefined) for (const names of [unasked, this.positions.owed]) names.clear();',
  },
  {
    name: 'open-wait-is-no-position',
    file: 'src/kit/flow/run/replay/positions.ts',
    about: 'A run in a later wait is past an added step, and skips it.',
    find: '(hasEffect || after !== undefined)',
    replace: '(hasEffect || order !== undefined)',
    also: [
      { file: 'src/kit/flow/run/replay/replay.ts', find: 'of this.order.unmade)', replace: 'of [])' },
      {
        file: 'src/kit/flow/run/replay/replay.ts',
        find: 'if (positions.olderWaits.size > 0 && (',
        replace: 'if (false && (',
      },
    ],
  },
  {
    name: 'new-wait-begins-in-replay',
    file: 'src/kit/flow/run/waits/wait-calls.ts',
    about: 'A wait that the journal lacks begins only when the replay is complete.',
    find: 'const permission = isInner ?',
    replace: 'const permission = isInner || request.message !== null ?',
  },
  {
    name: 'sleeps-are-counted',
    file: 'src/kit/flow/run/replay/wait-names.ts',
    about: 'A sleep does not take the deadline of a removed sleep, or of a sleep in another branch.',
    find: 'sleeps.some(([, { duration }]) => duration === undefined);',
    replace: 'true;',
  },
  {
    name: 'deadline-waits-for-open-step',
    file: 'src/kit/flow/run/waits/run-waits.ts',
    about: 'A deadline beside an open step outlasts a crash.',
    find: 'due !== null || stored !== undefined || fields.isAwaited === true || fields.isOptional === false',
    replace: 'false',
  },
  {
    name: 'date-counts-from-present',
    file: 'src/kit/flow/run/waits/wait-calls.ts',
    about: '`sleep(date - run.now())` ends at the date, also after a hold.',
    find: '{ stored, from }',
    replace: '{ stored, from: null }',
  },
  {
    name: 'negative-sleep-throws',
    file: 'src/kit/flow/run/waits/wait-limit.ts',
    about: '`sleep(due - Date.now())` works in a replay after that time.',
    find: 'if (given < TIMESTAMP_MS)',
    replace: 'if (given >= 0 && given < TIMESTAMP_MS)',
  },
  {
    name: 'wait-in-step-is-position',
    file: 'src/kit/flow/run/waits/wait-calls.ts',
    about: 'A replay does not expect the waits that a finished step has called.',
    find: 'const isOptional = isInner || ',
    replace: 'const isOptional = ',
  },
  {
    name: 'elapsed-sleep-is-not-passed',
    file: 'src/kit/flow/run/replay/positions.ts',
    about: 'A run of an early release may leave out a sleep whose time is over.',
    find: 'return this.unasked.has(name) && entry !== undefined && isElapsed(entry, now);',
    replace: 'return false;',
  },
  {
    name: 'undo-lacks-late-result',
    file: 'src/kit/flow/run/end/undo.ts',
    about: 'An undo gets the result that the repetition of its step has brought.',
    find: 'late ?? { result,',
    replace: '{ result,',
  },
  {
    name: 'undo-begins-during-replay',
    file: 'src/kit/flow/run/run-machine.ts',
    about: 'No undo begins while the function lacks a stored result.',
    find: 'const { mismatch, owesResults } = facts.replay;',
    replace:
      "const { mismatch, owesResults } = facts.replay; if (facts.undos === 'declared') return this.#undo(facts);",
  },
  {
    name: 'added-undo-is-not-called',
    file: 'src/kit/flow/run/end/undo.ts',
    about: 'The code at the time of the failure decides which steps have an undo.',
    find: 'for (const [name, step] of steps) {',
    replace: 'for (const [name, step] of [...steps].slice(0, 0)) {',
  },
  {
    name: 'cancel-stops-at-added-step',
    file: 'src/kit/flow/run/steps/run-steps.ts',
    about: 'The replay of a cancelled run passes an added step, to reach the undos behind it.',
    find: 'return calls.skip(name, step.fields);',
    replace: 'return calls.hasFailed || run.repairs.isCancelDue ? forever() : calls.skip(name, step.fields);',
  },
  {
    name: 'lost-transaction-is-undone',
    file: 'src/kit/flow/run/steps/transaction-step.ts',
    about: 'A transaction that a failover has lost is not undone.',
    find: 'if (row !== null || mayHaveExpired(run.journal, entry, run.now())) return { result };',
    replace: 'return { result };',
  },
  {
    name: 'cancel-waits-for-child',
    file: 'src/kit/flow/repair/child-cancel.ts',
    about: 'A cancel reaches the run that a step has started and waits for.',
    find: 'if (cancelled === undefined) return null;',
    replace: 'return null;',
  },
  {
    name: 'timeout-overtakes-outbox',
    file: 'src/kit/flow/run/waits/deliveries.ts',
    about: 'No timeout ends before the messages that were committed in time.',
    find: 'if (database === null) return new Map();',
    replace: 'return new Map();',
    also: [
      { file: 'src/kit/topic/topic-backlog.ts', find: 'if (this.#topics.size === 0) return;', replace: 'return;' },
    ],
  },
  {
    name: 'timeout-overtakes-topics',
    file: 'src/kit/topic/topic-backlog.ts',
    about: 'After an outage, no timeout ends before the service has handled its older events.',
    find: 'if (this.#topics.size === 0) return;',
    replace: 'return;',
  },
  {
    name: 'undo-overtakes-timed-out-attempt',
    file: 'src/kit/flow/run/attempts/attempt-timeout.ts',
    about: 'An attempt that has timed out may still take effect, so its step is repeated before its undo.',
    find: 'reject(error);\n    timedOut.abort(error);\n    onTimeout(error, call);',
    replace:
      "reject(Object.assign(error, { [Symbol.for('kvorum.kit.nonRetryable')]: true }));\n    timedOut.abort(error);",
  },
  {
    name: 'attempt-needs-no-slot',
    file: 'src/kit/flow/repair/attempt-control.ts',
    about: 'A run that has given up its slot waits for another one before its next attempt.',
    find: ' && (this.#run.tryTakeSlot(!this.#isPausing) || this.#isInner)',
    replace: '',
  },
  {
    name: 'recorded-end-is-ignored',
    file: 'src/kit/flow/record/recorded-end.ts',
    about: 'A run that a restore has brought back ends as kit_runs has recorded it.',
    find: 'if (own === undefined) return null;',
    replace: 'return null;',
  },
  {
    name: 'restored-child-keeps-old-failure',
    file: 'src/kit/flow/record/recorded-end.ts',
    about: 'A restored child whose restart has succeeded cannot be restarted again.',
    find: 'if (end.error === undefined) return end;',
    replace: 'return end;',
  },
  {
    name: 'child-is-no-position',
    file: 'src/kit/flow/run/replay/positions.ts',
    about: 'A replay that does not ask for a child of the journal starts no other child.',
    find: "type === 'child' || ",
    replace: '',
  },
  {
    name: 'cancel-spares-children',
    file: 'src/kit/flow/children/child-requests.ts',
    about: 'The cancel of a parent reaches its open children.',
    find: 'return isCancelled && failure === undefined;',
    replace: 'return false;',
  },
  {
    name: 'keyless-step-pays-again',
    file: 'src/kit/flow/run/steps/step-rules.ts',
    about: 'A step is repeated beyond its attempts only if it has used its key.',
    find: '(evidence.keylessAttempts ?? 0) >= (attempts ?? byDefault)',
    replace: 'false',
  },
  {
    name: 'result-precedes-unmade-call',
    file: ORDER,
    about: 'A stored result is due only after the calls that began before it.',
    find: '(this.isChanged || stored.place < lastAllowed + 1)',
    replace: 'true',
  },
  {
    name: 'follows-is-not-stored',
    file: 'src/kit/flow/run/steps/run-steps.ts',
    about: 'The entry of a step says after which result the step began.',
    find: 'return follows === undefined ? null : { follows };',
    replace: 'return null;',
    also: [{ file: 'src/kit/flow/run/calls/child-calls.ts', find: ', follows: run.journal.lastOrder', replace: '' }],
  },
  {
    name: 'open-added-wait-is-skipped',
    file: 'src/kit/flow/run/replay/replay.ts',
    about: 'An open wait with `added` stays open, unless code without it has continued the run.',
    find: 'this.#entries.get(name)?.isAwaited === false',
    replace: 'true',
  },
  {
    name: 'replay-leaves-the-order',
    file: 'src/kit/flow/run/replay/result-order.ts',
    about: 'A run is held if its replay cannot keep the order of the journal.',
    find: 'this.#isChanged = results.some(',
    replace: 'this.#isChanged = true || results.some(',
  },
  {
    name: 'unproven-skip-counts',
    file: 'src/kit/flow/run/replay/replay.ts',
    about: 'A replay skips an added call only if a call of the journal follows at once.',
    find: 'this.#unproven = name === undefined ? null :',
    replace: 'this.#unproven = true ? null :',
  },
  {
    name: 'open-added-call-ends-early',
    file: 'src/kit/flow/run/replay/replay.ts',
    about: 'An added call that was open at the end of the journal gets its result after all stored results.',
    find: '    return this.#entries.get(name)?.waitsForReplay === true;',
    replace: '    return false;',
  },
]);
