/** Executes the runs of a flow one at a time for each key, as the children of a looping run. */
import { createHash } from 'node:crypto';

import { invalidArgument, KvorumError, messageOf } from '../../../errors.ts';
import { checkInput, versionOfFlow, withVersion } from '../../flow-name.ts';
import { checkPart } from '../../keys.ts';
import type { Transaction } from '../../tx/types.ts';
import { loopFunctions, NEXT_MESSAGE, QUEUED_MESSAGE, REMEMBERED_IDS, RESTARTED } from '../stored/loop-messages.ts';
import type { NextRun } from '../stored/loop-messages.ts';
import type { QueueMarker } from '../stored/queue-markers.ts';
import { asJson, bytesOf } from '../stored/records.ts';
import { CancelledError } from '../api/cancelled-error.ts';
import { reportInFlow } from '../run/calls/flow-context.ts';
import type { Flow, FlowFunction, Run, SendOptions } from '../api/types.ts';

/**
 * Largest input that a queue marker repeats, as JSON: about the size of the marker's own two keys.
 * The copy saves a look-up some reads.
 */
const MAX_COPIED_BYTES = 512;

/** Contract and function of the looping flow that `oneAtATime` returns. */
export interface OneAtATime<Input> extends Flow<readonly string[], never> {
  /**
   * Function of the looping flow, for `service.flow`. Its input is the list of ids that it has
   * executed last, by which it recognizes a repeated id.
   */
  readonly loop: FlowFunction<readonly string[], never>;
  /** Adds a run behind the others of its key, after the commit. */
  add(tx: Transaction, key: string, id: string, input: Input): void;
  /** Adds a run behind the others of its key. Resolves when the cluster has stored it. */
  add(
    service: {
      startRun(flow: Flow<readonly string[], unknown>, id: string, input: readonly string[]): Promise<void>;
      send(
        flow: Flow<unknown, unknown>,
        id: string,
        message: string,
        data: unknown,
        options: SendOptions,
      ): Promise<void>;
    },
    key: string,
    id: string,
    input: Input,
  ): Promise<void>;
}

/**
 * Returns a flow that executes the runs of `flow` one at a time for each key, in the order in which
 * they were added. Unlike a lock, this keeps the runs apart even across deploys, crashes and
 * sleeps. `onError` gets the error of a failed run, and the next run follows. A restarted run takes
 * its turn behind the waiting runs.
 *
 * If you add an id again, it is ignored, provided that it is among the last 100 ids of its key or
 * that `service.run` still finds its run. For the keys that have no open runs, a service keeps
 * about 64 MiB of ids. That is enough for 100,000 keys with one UUID each, or 14,000 keys with 100
 * UUIDs each. Beyond that, it forgets the keys that have been idle longest.
 *
 * Until its turn, `service.run` shows an added run as `waiting`, without a `startedAt`.
 * `service.cancel` ends such a run before its first step, and the other runs keep their order. If
 * you restart the run before the queue has reached it, it gets its old place back.
 *
 * The returned flow is called the loop. It has one run for each key that has work, and that run
 * executes the key's queue. Until its turn, a restarted run waits for the message
 * `oneAtATime/turn`, and can be cancelled too. A cancel of the loop drops the waiting runs, and
 * refuses new ones until you `restart` the loop. If a run is too old for `restart`, add it again
 * under a new id: `startRun` would not wait for its turn.
 *
 * @example
 * const payouts = oneAtATime('payouts', payout);
 * orders.flow(payouts, payouts.loop);
 * await orders.tx((tx) => payouts.add(tx, seller.id, request.id, { amount: 900 }));
 */
export function oneAtATime<Input>(name: string, flow: Flow<Input, unknown>): OneAtATime<Input> {
  checkPart('name of a flow', name);
  if (typeof flow !== 'object' || flow === null || checkPart('name of the flow', flow.name) === name) {
    const message = `oneAtATime needs a name of its own, and the flow whose runs ${name} executes`;
    throw invalidArgument('flow', message);
  }
  const execute = (run: Run, id: string, input: unknown, version?: number): Promise<unknown> =>
    run.child(withVersion(flow, version), id, input).catch((error: unknown) => {
      if (!CancelledError.is(error))
        throw new Error(`the run ${id} of ${flow.name} has failed: ${messageOf(error)}`, { cause: error });
    });
  // One round for each run, so that no number of runs fills the journal.
  const loop: OneAtATime<Input>['loop'] = async (run, given) => {
    let recent = given ?? [];
    try {
      const { id, input, version, restarted } = Object((await run.waitFor(NEXT_MESSAGE))!.data) as NextRun;
      if (restarted !== undefined) await execute(run, restarted, RESTARTED);
      else if (!recent.includes(checkPart('id', id))) {
        recent = [...recent, id].slice(-REMEMBERED_IDS);
        await execute(run, id, input, version);
      }
    } catch (error) {
      reportInFlow(error);
    }
    return run.continueAsNew(recent);
  };
  loopFunctions.add(loop);
  const add = (via: Parameters<OneAtATime<Input>['add']>[0] | Transaction, key: string, id: string, input: Input) => {
    if (typeof via !== 'object' || via === null || !('send' in via)) {
      throw new KvorumError(
        'ERR_INVALID_ARGUMENT',
        `${name}.add needs a transaction or a service as its first argument`,
      );
    }
    checkInput(flow, input, id);
    const data = { id: checkPart('id', id), input: asJson('input', input), version: versionOfFlow(flow) };
    const whole: QueueMarker = { loop: { flow: name, id: key }, input: data.input };
    const isLarge = bytesOf(JSON.stringify(data.input ?? null)) > MAX_COPIED_BYTES;
    const marker: QueueMarker = isLarge ? { loop: whole.loop, hasLargeInput: true } : whole;
    if ('startRun' in via) {
      // The marker follows the message, so that only an accepted run has one.
      return via
        .startRun(self, key, [])
        .then(() => via.send(self, key, NEXT_MESSAGE, data, { once: id }))
        .then(() => via.send(flow, id, QUEUED_MESSAGE, marker, { once: digestOf(whole) }));
    }
    via.start(self, key, []);
    via.send(flow, id, QUEUED_MESSAGE, marker);
    return via.send(self, key, NEXT_MESSAGE, data);
  };
  const self = { name, loop, add } as OneAtATime<Input>;
  return self;
}

/** Another input gives a further marker, which makes a look-up read the whole queue. */
function digestOf(marker: QueueMarker): string {
  return createHash('sha256').update(JSON.stringify(marker)).digest('base64url');
}
