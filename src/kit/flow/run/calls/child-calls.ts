/** ChildCalls answers `run.child` and `run.children`, as run-steps.ts does for steps. */
import { messageOf } from '../../../../errors.ts';
import { checkChildInputs, otherChildren, settledOf, type ChildCall } from '../../children/child-call.ts';
import { bytesOfList } from '../../stored/child-keys.ts';
import { undoChildren } from '../../children/child-undo.ts';
import type { RunChildren } from '../../children/run-children.ts';
import type { ChildEntry, JournalEntry } from '../../stored/journal-entry.ts';
import type { ChildOutcome } from '../../stored/records.ts';
import { childCallId } from '../../stored/run-id.ts';
import type { RunOwner } from '../run-types.ts';
import type { RunSteps } from '../steps/run-steps.ts';
import { stepKey, type KeyFields } from '../steps/step-key.ts';
import type { WaitRaces } from '../waits/wait-races.ts';
import { forever, valueOf } from './call-results.ts';
import { Misuse } from './misuse.ts';
import type { CallingRun, RunCalls } from './run-calls.ts';

interface ChildParts {
  readonly owner: RunOwner;
  readonly run: CallingRun & { readonly children: Pick<RunChildren, 'begin' | 'wait'> };
  readonly calls: RunCalls;
  readonly steps: Pick<RunSteps, 'declared' | 'keyFieldsOf'>;
  readonly waits: { readonly races: Pick<WaitRaces, 'ended'> };
}

export class ChildCalls {
  readonly #parts: ChildParts;

  constructor(parts: ChildParts) {
    this.#parts = parts;
  }

  async child(request: ChildCall, isAwaited: () => boolean): Promise<unknown> {
    const { run, calls, steps, waits } = this.#parts;
    if (run.machine.hasOutcome) return forever();
    const call = run.replay.identifyStep(request.name, request);
    const { name } = call;
    const stored = run.journal.entries.get(name);
    const hasBegun = run.replay.hasBegun(name);
    if (!this.#declare(name, request, stored)) return forever();
    if (stored?.order !== undefined) {
      await run.whenDue(name);
      return this.#answer(name, stored);
    }

    if (run.machine.hasReturned && !hasBegun) return forever();
    const keys = steps.keyFieldsOf(name, 'step', stored);
    const fields = { ...keys, type: 'child', isOptional: call.added !== undefined } as const;
    if ((calls.permit(call) ?? (await calls.defer(call))) === 'skip') return calls.skip(name, fields);
    if (calls.hasFailed) return calls.withhold(call);
    if (!hasBegun && !this.#begin(name, request, keys, fields)) return forever();
    calls.openAdded.opened(call);
    const slots = request.children.map((child) => ({ ...child, version: request.version }));
    const waiting = run.children.wait(name, slots);
    run.check();
    const outcomes = await waiting;
    if (outcomes === null) return calls.withhold(call);

    if (fields.isOptional) run.order.insert(name, isAwaited());
    await run.whenDue(name);
    if (calls.hasFailed) return calls.withhold(call);
    waits.races.ended(name);
    calls.gotNewResult(fields);
    const entry = this.#record(name, request.isSingle ? outcomes[0]! : null);
    return request.isSingle ? valueOf(name, entry) : settledOf(outcomes);
  }

  /** Returns false if the call does not fit the journal. The run is then held. */
  #declare(name: string, request: ChildCall, stored: JournalEntry | undefined): boolean {
    const { owner, run, calls, steps } = this.#parts;
    const { undo } = request;
    // Before the call counts as asked: that may complete the replay, and let other calls begin.
    const conflict = run.replay.hasBegun(name) && !calls.names.has(name) ? otherChildren(request, stored) : null;
    if (conflict !== null) run.replay.refuse(conflict);
    if (!calls.reserveName(name, request.name)) return false;
    if (!request.isSingle) run.journal.childBytes += bytesOfList(request.children);
    // The undo of another flow would not understand the results.
    if (conflict !== null && stored?.children?.flow !== request.flow) return false;
    // For its undo, a call of children is a step whose outcome is always known.
    steps.declared.set(name, {
      work: forever,
      rules: { effect: 'none', attempts: undefined, retryForMs: undefined },
      undoRetryForMs: request.undoRetryForMs,
      undo: undo && ((attempt, step) => undoChildren(owner, run, { name: step, undo }, attempt)),
    });
    return conflict === null;
  }

  #answer(name: string, stored: JournalEntry): unknown {
    const { run, waits } = this.#parts;
    waits.races.ended(name);
    const outcomes = run.journal.outcomes.get(name);
    run.journal.outcomes.delete(name);
    return outcomes === undefined ? valueOf(name, stored) : settledOf(outcomes);
  }

  /** Returns false if the run may begin nothing new. */
  #begin(name: string, request: ChildCall, keys: KeyFields, fields: ChildEntry): boolean {
    const { owner, run, calls } = this.#parts;
    if (run.hasLeft || run.machine.hasOutcome || run.repairs.isCancelDue || run.lostWrites !== undefined) return false;
    checkChildInputs(request);
    calls.storePassed();
    const id = childCallId(stepKey(owner.context.service, run, name, keys, false));
    run.children.begin(name, id, request, { ...fields, follows: run.journal.lastOrder });
    return true;
  }

  /** The entry has the outcome of a single child. Throws a Misuse if the run has no room for it. */
  #record(name: string, single: ChildOutcome | null): JournalEntry {
    const { flow, journal, replay } = this.#parts.run;
    const { id: _id, isIrreversible: _final, isLasting: _lasting, ...outcome } = single ?? { id: '' };
    const [open, order] = [journal.effect(name)!, journal.nextOrder()];
    const entry = { ...open, order, ...(open.isOptional && replay.placeOf(order)), begun: replay.order.begun };
    try {
      // A loop of `oneAtATime` needs no result, and no deploy could make room for one.
      journal.set(name, flow.isLoop && single?.error === undefined ? entry : { ...entry, ...outcome });
    } catch (error) {
      // The flow would take an error for a failure of a child that has succeeded.
      throw new Misuse(`the result of ${decodeURIComponent(name)} has no room: ${messageOf(error)}`);
    }
    return journal.entries.get(name)!;
  }
}
