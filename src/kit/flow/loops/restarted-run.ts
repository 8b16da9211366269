/**
 * A restarted run of a loop takes its turn. Until then, the kit's function stands in for that of
 * the flow: it asks the loop, waits for the answer, and continues as a child of the loop.
 */
import { contextOf } from '../children/child-requests.ts';
import type { Journal } from '../stored/journal.ts';
import { isUnbegun } from '../run/replay/flow-code.ts';
import type { RunOwner } from '../run/run-types.ts';
import { joined } from '../../keys.ts';
import type { ParentLink } from '../stored/records.ts';
import { idOfMessage, sendMessage } from '../requests/requests.ts';
import type { FlowFunction, StepAttempt } from '../api/types.ts';
import { NEXT_MESSAGE, NO_CALL, TURN_MESSAGE } from '../stored/loop-messages.ts';

interface RestartedRun {
  readonly journal: Journal;
  save(): Promise<boolean>;
}

/** Time after which the run asks again: a restore may lose the request. It doubles each time. */
const ASK_AGAIN_MS = 60_000;

function stepName(count: number): string {
  return `oneAtATime/ask/${count}`;
}

/** Whether the journal is that of the function of `waitForTurn`, and not of the flow's own code. */
export function hasAskedForTurn({ record, entries }: Journal): boolean {
  return record.formerParent !== undefined && entries.has(joined(stepName(1)));
}

/** Links a run to its loop, and returns the function that waits. Null if it needs no turn. */
export function waitForTurn(owner: RunOwner, restarted: RestartedRun): FlowFunction<unknown, never> | null {
  const { journal } = restarted;
  const loop = journal.record.formerParent;
  if (loop === undefined) return null;
  const needsTurn = isUnbegun(journal) ? owner.isLoop(loop.flow) : hasAskedForTurn(journal);
  if (!needsTurn) return null;
  // If the run is cancelled while it waits, its next restart finds the loop by this link.
  if (journal.record.parent === undefined) journal.setParent({ ...loop, run: NO_CALL, call: NO_CALL });
  return async (run, input) => {
    const request = { ...loop, message: NEXT_MESSAGE, data: { restarted: run.id } };
    for (let count = 1; ; count++) {
      const ask = ({ key }: StepAttempt): Promise<unknown> =>
        sendMessage(contextOf(owner.context, loop.id), request, idOfMessage(NEXT_MESSAGE, key));
      await run.step(stepName(count), ask, { optional: true });
      const turn = await run.waitFor(TURN_MESSAGE, { timeout: ASK_AGAIN_MS * 2 ** (count - 1) });
      if (turn === null) continue;
      journal.setParent(turn.data as ParentLink);
      await restarted.save();
      return run.continueAsNew(input);
    }
  };
}
