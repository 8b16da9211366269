/** WaitCalls answers the calls of `run.waitFor` and `run.sleep`, as run-steps.ts does for steps. */
import { currentContext } from '../../../calls/call-context.ts';
import type { JournalEntry } from '../../stored/journal-entry.ts';
import { forever, valueOf } from '../calls/call-results.ts';
import { Misuse } from '../calls/misuse.ts';
import type { CallingRun, RunCalls } from '../calls/run-calls.ts';
import type { IdentifiedCall } from '../replay/replay.ts';
import type { SleepMatch } from '../replay/stored-sleeps.ts';
import type { RunOwner, WaitCall, WaitRequest } from '../run-types.ts';
import type { RunSteps } from '../steps/run-steps.ts';
import type { RunWaits } from './run-waits.ts';
import { startOfWait } from './wait-limit.ts';
import type { WaitPromise } from './wait-races.ts';

interface WaitParts {
  readonly owner: Pick<RunOwner, 'resume'>;
  readonly run: CallingRun;
  readonly calls: RunCalls;
  readonly steps: Pick<RunSteps, 'replayedMessage'>;
  readonly waits: Pick<RunWaits, 'races' | 'fieldsOf' | 'add'>;
}

export class WaitCalls {
  readonly #parts: WaitParts;

  constructor(parts: WaitParts) {
    this.#parts = parts;
  }

  async wait(call: WaitCall): Promise<unknown> {
    const { run, calls, waits } = this.#parts;
    const { request } = call;
    const inStep = run.repairs.attemptWith(currentContext().idempotencyKey);
    if (this.#isTooLate(inStep)) return forever();
    const [isInner, now] = [calls.isInStep, run.now()];
    const from = startOfWait(request, inStep === undefined ? calls.clock.reading : null);
    let identified = run.replay.identifyWait(request, { inStep, isInner, from: from ?? now }, now);
    call.name = identified.name;
    calls.add(call.name);
    const isSwallowed = request.message !== null && waits.races.maySwallow(request.message);
    waits.races.begin(call.name, request.message);
    const isOptional = isInner || identified.added !== undefined;

    // The loop goes on only if a sleep gets a sleep of the journal, which may have ended.
    while (run.journal.entries.get(call.name)?.order === undefined) {
      calls.endFailedStep();
      const permission = isInner ? 'begin' : (calls.permit(identified) ?? (await calls.defer(identified)));
      if (typeof permission === 'object') {
        identified = this.#rename(call, permission);
        continue;
      }
      const stored = run.journal.entries.get(call.name);
      const fields = waits.fieldsOf(request, stored, isOptional, inStep);
      if (permission === 'skip') return calls.skip(call.name, { ...fields, isSkipped: true });
      if (calls.hasFailed || run.hasLeft || this.#isTooLate(inStep)) return forever();
      if (stored === undefined && isSwallowed && !isInner) throw swallowedMessage(request);
      // A new wait may take the run past an added wait, and the same commit must say so.
      if (stored === undefined && run.replay.isComplete) calls.openAdded.replayed(calls.names);
      const isAwaited = isOptional && !isInner && { isAwaited: true };
      // An owner that stops stores the wait, and does not end it.
      const ended = waits.add(call.name, request, { stored, from }, { ...fields, ...isAwaited });
      if (!isInner) calls.openAdded.opened(identified);
      run.check();
      try {
        return await ended;
      } finally {
        calls.gotNewResult(fields);
      }
    }
    const stored = run.journal.entries.get(call.name)!;
    await run.whenDue(call.name);
    return this.#answer(call.name, stored);
  }

  /** The function uses the wait of this name, for the first time or again. */
  used(name: string, promise: WaitPromise): void {
    const { owner, run, waits } = this.#parts;
    waits.races.used(name, promise);
    // The wait may take a message that it has left alone so far.
    if (run.hasLeft && run.journal.messages.length > 0) owner.resume(run);
    run.check();
  }

  /** After the end of the function, only its open steps may still wait. */
  #isTooLate(inStep: string | undefined): boolean {
    return this.#parts.run.machine.hasOutcome && inStep === undefined;
  }

  #answer(name: string, stored: JournalEntry): unknown {
    this.#parts.waits.races.ended(name, stored.message !== undefined);
    if (stored.message !== undefined) this.#parts.steps.replayedMessage(name);
    return stored.isSkipped === true ? undefined : (valueOf(name, stored) ?? null);
  }

  /** A sleep has got a sleep of the journal. */
  #rename(call: WaitCall, { storedAs: name }: SleepMatch): IdentifiedCall {
    const { calls, waits } = this.#parts;
    waits.races.rename(call.name, name);
    calls.names.delete(call.name);
    calls.names.add(name);
    call.name = name;
    return { name, added: undefined, isDecided: false };
  }
}

function swallowedMessage({ message }: WaitRequest): Misuse {
  return new Misuse(
    `an earlier wait for ${message} is still open or has taken the message unseen, probably after it has lost a race, ` +
      'so a new wait could miss the message. Call waitFor once before the loop, and pass that promise directly to ' +
      'each Promise.race. If open runs are in later rounds, pass all members of the race directly instead. If ' +
      'parallel branches each want a message, pass each wait to Promise.all. In new flows, use the option timeout ' +
      'of waitFor',
  );
}
