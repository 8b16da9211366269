/**
 * `service.transact`: a transaction of the cluster's keys that also starts runs and sends messages.
 * A run and a message are keys too, so they are part of the same commit.
 */
import { within } from '../../../base/environment.ts';
import { randomId } from '../../../base/random-id.ts';
import { utf8 } from '../../../base/utf8.ts';
import { hashOfBytes } from '../../../base/xxh32.ts';
import type { KeyTransaction, TransactOptions } from '../../../client/index.ts';
import type { KitAttempt, KitEffect } from '../../../client/transactions/transaction-types.ts';
import { checkFunction, KvorumError } from '../../../errors.ts';
import { currentStep, noteWrite } from '../../calls/attempt-calls.ts';
import { noteCommitted, noteRolledBack } from '../../calls/once-keys.ts';
import { withRoom, withTimeout } from '../../calls/room-wait.ts';
import { traceOfStart } from '../../calls/spans.ts';
import { marksOf, throwIfMoved } from '../../cells/moved-mark.ts';
import { QUEUED_MESSAGE } from '../stored/loop-messages.ts';
import type { RunRecord, StoredMessage } from '../stored/records.ts';
import { messageWrite, sendMessage, startWrite, type RunMessage, type RunStart } from './requests.ts';
import { earlyPuts } from './early-messages.ts';
import { checkSameInput, type StoredStart } from './same-input.ts';
import { checkInput, nameOfFlow, versionOfFlow } from '../../flow-name.ts';
import { sortable } from '../../keys.ts';
import { refuseCustomCodec } from '../../text-client.ts';
import type { KitContext } from '../../types.ts';
import { checkItemSize } from '../../tx/outgoing.ts';
import type { FlowItemWrite, StartableFlow, StartCapacity } from '../../tx/types.ts';

/** Transaction of `service.transact`. Its starts and messages are committed with its writes. */
export interface ServiceTransaction extends KeyTransaction {
  /**
   * Starts a run of a flow, unless a run with this id exists. If that run has finished, `onError`
   * gets ERR_RUN_FINISHED. If that run has another input, the whole transaction rejects with
   * ERR_IDEMPOTENCY_MISMATCH.
   */
  start<Input>(this: void, flow: StartableFlow<Input>, id: string, input: NoInfer<Input>): void;
  /**
   * Sends a message to a run. If the run has not started, the message waits for a day. If the run
   * has finished, `onError` gets ERR_RUN_FINISHED.
   */
  send(this: void, flow: StartableFlow<unknown>, id: string, message: string, data?: unknown): void;
}

/** Room for a queue marker, besides its value: two reads, two puts, and a record of `once`. */
const MARKER_KEYS = 5;
const MARKER_BYTES = 64 * 1024;
/** Longest wait for late markers. The caller must learn that its transaction has taken effect. */
const MARKER_WAIT_MS = 100;

interface TransactionItems {
  /** The attempt has made a start or a message. */
  exist: boolean;
  /** Queue markers for which the commit has no room. */
  readonly lateMarkers: LateMarker[];
}

interface LateMarker extends RunMessage {
  /** A look-up searches the queue near this id. */
  readonly messageId: string;
}

export class ServiceTransactions {
  readonly #context: KitContext;
  readonly #capacity: StartCapacity;
  /** A run takes the messages of one commit in the order of their ids. */
  #messageCount = 0;

  constructor(context: KitContext, capacity: StartCapacity) {
    this.#context = context;
    this.#capacity = capacity;
  }

  /** Implements `Service.transact`. */
  async transact<T>(work: (tx: ServiceTransaction) => T | Promise<T>, options: TransactOptions): Promise<T> {
    const { cell, client, keys, service } = this.#context;
    if (cell !== undefined) {
      const message =
        `a transaction cannot span the ${cell.count} cells of the service ${service}: use ` +
        'cells.of(name).transact() for the keys of one cell, or service.tx() with a database';
      throw new KvorumError('ERR_CONFIG', message, { details: { option: 'cluster' } });
    }
    let thrown: { readonly error: unknown } | undefined;
    let last = null as KitAttempt | null;
    let lateMarkers: readonly LateMarker[] = [];
    const step = currentStep();
    const call = async (tx: KeyTransaction, attempt: KitAttempt, run: string | undefined): Promise<T> => {
      last = attempt;
      if (run !== undefined) attempt.writeFor(run);
      try {
        const items: TransactionItems = { exist: false, lateMarkers: [] };
        ({ lateMarkers } = items);
        const result = await work(this.#extend(tx, attempt, items));
        attempt.effect = effectOf(attempt.hasOwnWrite, items.exist);
        if (step?.lostHashes !== undefined) checkRepeated(step.lostHashes, hashOf(service, options), attempt.effect);
        return result;
      } catch (error) {
        thrown = { error };
        throw error;
      }
    };
    try {
      checkFunction('work', work);
      const commit = (run?: string, leftMs?: number): Promise<T> =>
        client.transactForKit((tx, attempt) => call(tx, attempt, run), withTimeout(options, leftMs), keys.onceRecords);
      const result = await withRoom(this.#context, commit, options);
      const once = keyOf(options);
      // A record of 0.8.0 does not tell what its transaction has done.
      const { effect = 'keys and items', writtenAt: revision } = last!;
      if (effect === 'items' || effect === 'keys and items') step?.forbidRetry();
      if (step !== null && revision !== null && (effect === 'keys' || effect === 'keys and items')) {
        const hash = hashOf(service, options);
        step.wrote({ revision, once, ...(hash !== null && { onceHashes: [hash] }) }, service);
      }
      if (lateMarkers.length > 0) {
        const sent = Promise.all(lateMarkers.map((marker) => this.#sendLate(marker)));
        await within(this.#context.environment, MARKER_WAIT_MS, sent);
      }
      if (once !== undefined) noteCommitted(`transact ${service}`, once);
      return result;
    } catch (error) {
      if (KvorumError.is(error) && error.outcome === 'unknown') noteWrite();
      if (thrown !== undefined && error === thrown.error) noteRolledBack(keyOf(options), error);
      throw error;
    }
  }

  #extend(tx: KeyTransaction, attempt: KitAttempt, items: TransactionItems): ServiceTransaction {
    const context = this.#context;
    return {
      ...tx,
      start: (given, id, input) =>
        attempt.guarded(() => {
          refuseCustomCodec(context);
          const flow = nameOfFlow(given, context.service);
          checkInput(given, input, id);
          const trace = traceOfStart(context.tracer, flow, id);
          const start = { flow, id, input, startVersion: versionOfFlow(given), ...trace };
          const write = startWrite(context, start);
          checkItemSize(`the input of ${flow}`, write.then[0].value);
          items.exist = true;
          attempt.beforeEnd(() => this.#start(attempt, start, write));
        }),
      send: (given, id, name, data = null) =>
        attempt.guarded(() => {
          refuseCustomCodec(context);
          const message = { flow: nameOfFlow(given, context.service), id, message: name, data };
          const messageId = sortable(++this.#messageCount) + randomId(context.environment);
          const write = messageWrite(context, message, messageId);
          checkItemSize(`the data of ${name}`, write.then[0].value);
          items.exist = true;
          const send = (): Promise<void> => this.#send(attempt, message, messageId, write);
          if (name !== QUEUED_MESSAGE) return attempt.beforeEnd(send);
          // A marker must not take the room of other keys, so it comes last, or after the commit.
          const sendIfRoom = async (): Promise<void> => {
            if (attempt.hasRoom(MARKER_KEYS, 3 * write.then[0].value.length + MARKER_BYTES)) await send();
            else items.lateMarkers.push({ ...message, messageId });
          };
          attempt.beforeEnd(() => Promise.resolve(attempt.beforeEnd(sendIfRoom)));
        }),
    };
  }

  async #start(attempt: KitAttempt, start: RunStart, write: FlowItemWrite): Promise<void> {
    const { keys } = this.#context;
    await this.#checkNotMoved(attempt);
    const isFull = (await this.#capacity.room()) === 0;
    // Most ids are new, so a start needs no read unless it would be refused.
    const open = await attempt.find(keys.run(start.flow, start.id), !isFull);
    const found = open ?? (await attempt.find(keys.finished(start.flow, start.id), !isFull));
    if (found !== null) {
      // The caller may have changed its object since the start.
      const { input } = JSON.parse(write.then[0].value) as RunRecord;
      checkSameInput({ ...start, input }, JSON.parse(found) as StoredStart);
      if (open !== null) return;
      return this.#reportFinished(attempt, start, 'so this start has no effect: give each run an id of its own');
    }
    if (isFull) throw this.#capacity.refusal();
    for (const { key, value } of write.then) attempt.putText(key as string, value);
    attempt.onCommit(() => this.#capacity.take(1));
  }

  async #send(attempt: KitAttempt, message: RunMessage, messageId: string, write: FlowItemWrite): Promise<void> {
    const { keys } = this.#context;
    await this.#checkNotMoved(attempt);
    let puts = write.then;
    if (!(await attempt.has(keys.run(message.flow, message.id)))) {
      if (await attempt.has(keys.finished(message.flow, message.id))) {
        if (message.message === QUEUED_MESSAGE) return;
        return this.#reportFinished(attempt, message, `and does not get the message ${message.message}`);
      }
      puts = earlyPuts(this.#context, message, messageId, JSON.parse(write.then[0].value) as StoredMessage);
    }
    for (const { key, value } of puts) attempt.putText(key as string, value);
  }

  /** Never rejects, because the transaction has taken effect. */
  #sendLate(marker: LateMarker): Promise<void> {
    const context = this.#context;
    return sendMessage(context, marker, marker.messageId).catch((error: unknown) =>
      context.report(error, { part: `flow ${marker.flow}`, key: marker.id }),
    );
  }

  async #checkNotMoved(attempt: KitAttempt): Promise<void> {
    for (const key of marksOf(this.#context.keys)) {
      const value = await attempt.find(key, true);
      if (value !== null) throwIfMoved([{ entry: { key, value } }]);
    }
  }

  #reportFinished(attempt: KitAttempt, { flow, id }: RunStart | RunMessage, consequence: string): void {
    const error = new KvorumError('ERR_RUN_FINISHED', `the run ${id} of ${flow} has finished, ${consequence}`);
    attempt.onCommit(() => this.#context.report(error, { part: `flow ${flow}`, key: id }));
  }
}

function effectOf(hasKeys: boolean, hasItems: boolean): KitEffect {
  if (hasItems) return hasKeys ? 'keys and items' : 'items';
  return hasKeys ? 'keys' : 'none';
}

/** Null for a transaction without `once`. Journals store this hash, so it must never change. */
function hashOf(service: string, options: TransactOptions): number | null {
  const once = keyOf(options);
  return once === undefined ? null : hashOfBytes(utf8(`${service}/${once}`), 0) >>> 0;
}

/**
 * Throws unless a transaction does what it did before the restore: see lost-writes.ts. It then
 * leaves no record, so a refusal does not take the place of the lost transaction.
 */
function checkRepeated(lostHashes: readonly number[], hash: number | null, effect: KitEffect): void {
  const isLost = hash !== null && lostHashes.includes(hash);
  if (effect === (isLost ? 'keys' : 'none')) return;
  const problem =
    isLost && effect === 'none'
      ? 'a lost transaction would change no key this time'
      : 'a transaction would make a change that it did not make before the restore';
  throw new KvorumError('ERR_CAS_FAILED', problem);
}

/** Whether the transaction is the idempotent effect of the step that calls it. */
function keyOf({ once }: TransactOptions): string | undefined {
  return typeof once === 'object' ? once.key : once;
}
