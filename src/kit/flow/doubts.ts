/**
 * A doubt is a point at which the kit knows that a run may repeat or lose an effect. Each service
 * reports it, and a strict service also stops at most of them (ADR 0070).
 *
 * The report is a warning and a metric. A program may page or exit in `onError`.
 */
import { currentContext } from '../calls/call-context.ts';
import { currentStep, refuseReusedKey } from '../calls/open-requests.ts';
import type { KitContext } from '../types.ts';
import type { RunName } from './record/describe-run.ts';

const OLD_KEY_RISK = 'The provider may have forgotten its idempotency key, so check there for a second effect';
const OLD_KEY_GUARD =
  'a step that has an undo or irreversible: true, and awaits no run or message, stops for an operator instead';

const REUSED_KEY_REMEDY =
  'That transaction has had no effect, and has returned the result of the first. Unless it is a retry, ' +
  'give each transaction a key of its own, for example once: `${key}/${item}`';

/** Sequel of an unknown outcome that a retry within one call of `httpClient` has hidden. */
export const INCONCLUSIVE_RETRY =
  'httpClient has repeated a request that may have taken effect, and has then got a status such as 401. ' +
  'The step may count as refused, so ask the receiver about the first request. ' +
  'If the client has retry: { attempts: 1 }, a strict service finds out the outcome instead. ' +
  'A step that catches the error and calls again must then pass the same idempotencyKey to both calls';

export const GUESSED_ORDER =
  'The code has changed, or awaits a slow promise. A race may have got another winner, ' +
  "or an added call may be skipped wrongly. With strict: 'exact', the run is held instead";

/** Sequel of a guessed order, if a cancelled run ends before its replay has reached a step. */
export const OMITTED_UNDO =
  'The run is cancelled, and ends without any undo that a deploy has added to this step. ' +
  "With strict: 'exact', the run is held for as long as its function awaits only a promise";

const CAUSES = {
  unknown_outcome: {
    fact: 'has no result, but may have taken effect',
    risk: 'If the flow catches the error, nothing undoes that effect',
    stop: 'The run is stuck until the outcome is known',
  },
  old_key: {
    fact: 'was repeated more than 23 hours after it began',
    risk: OLD_KEY_RISK,
    stop: `${OLD_KEY_RISK}. Only ${OLD_KEY_GUARD}. With strict: 'exact', every step does`,
    remedy: OLD_KEY_GUARD,
  },
  repeated_id: {
    fact: 'has finished before, and is started again',
    risk: 'Its steps may take effect twice',
    stop: 'The start has no effect',
  },
  other_input: {
    fact: 'exists, and is started again with another input',
    risk: 'The first input holds',
    stop: 'The first input holds, so give each run an id of its own',
  },
  late_copy: {
    fact: 'has a commit that the database has not stored in time',
    risk: 'After a restore of the cluster, the run may decide again',
    stop: 'The run waits for the database',
  },
  unnamed_sleep: {
    fact: 'has a number or date, and no name',
    risk: 'A replay may end it early, so give it the option name',
    stop: 'Give it the option name',
  },
  reused_key: {
    fact: 'has given the same idempotency key to a second transaction',
    risk: REUSED_KEY_REMEDY,
    stop: REUSED_KEY_REMEDY,
  },
  guessed_order: {
    fact: 'is in the journal, and the replay has gone on without it',
    risk: GUESSED_ORDER,
    stop: GUESSED_ORDER,
  },
  unread_message: {
    fact: 'has ended before, and its record does not tell which messages it has read',
    risk: 'Its messages are deleted, and one may have come after that end',
    stop: 'Its messages are deleted, and onError gets their names',
    // A run that has ended cannot stop.
    remedy: 'onError gets their names',
  },
} as const;

export const KNOWN_FAILURE = 'If the step knows that it has failed, let it throw a NonRetryableError';
/** Sequels of an unknown outcome, for steps without an undo. */
export const UNDECLARED_EFFECT =
  'The flow gets the error, and a strict service holds the run unless the flow catches that. ' +
  'With the option irreversible: true, it repeats the step until the outcome is known. ' +
  KNOWN_FAILURE;
export const ABANDONED_EFFECT = 'The run has failed or was cancelled, and nothing undoes that effect';
/** Sequel for a step that a cancel or failure has ended at a call of `run`. */
export const CUT_SHORT =
  'The run has failed or was cancelled, so a call of run inside the step has thrown, and its undo may get no result. ' +
  'If the step has an effect such as a payment, check that effect, and give it a step without calls of run';
/** Sequel for a step with an undo, in a service that is not strict. */
export const KEYLESS_EFFECT =
  'It has used no idempotency key, yet it is repeated before its undo, and may then take effect again. ' +
  'Pass its key to the receiver. With strict: true, the run waits for an operator instead';

export type DoubtCause = keyof typeof CAUSES;
export const DOUBT_CAUSES = Object.keys(CAUSES);

/** Counter of a service, which its cells share → causes and flows that have had their warning. */
const warnings = new WeakMap<object, Set<string>>();
/** Context of an attempt → keys of its transactions that have succeeded. */
const onceKeys = new WeakMap<object, Set<string>>();

/** `call`: the step or sleep that is in doubt, unless that is the whole run. */
export function reportDoubt(
  context: KitContext,
  cause: DoubtCause,
  { flow, id, isStrict = context.isStrict }: RunName & { readonly isStrict?: boolean | undefined },
  call?: string,
  ownSequel = '',
): void {
  const { environment, metrics, service } = context;
  metrics.doubts.inc({ flow, cause });
  if (environment.onDoubt !== undefined) return environment.onDoubt(cause, id);
  const { fact, risk, stop, remedy } = { remedy: 'the service stops there', ...CAUSES[cause] };
  const subject = `${call === undefined ? '' : `${call} of `}the run ${JSON.stringify(id)}`;
  const sequel = isStrict === true ? stop : `${risk}. With strict: true, ${remedy}`;
  const message = `service ${service}, flow ${flow}: ${subject} ${fact}. ${ownSequel || sequel}`;
  warnOnce(context, cause, `${flow} ${ownSequel}`, `${message}. Further runs are only counted`);
}

/**
 * Notes that a transaction with this `once` has succeeded, and warns if the running attempt of a
 * step or handler has used that key before. Throws in a step of an exact run. `call`: each call has
 * records of its own.
 */
export function noteOnceKey(context: KitContext, call: 'transact' | 'tx', key: string): void {
  const attempt = currentContext();
  if (attempt.idempotencyKey === undefined || !key.includes(attempt.idempotencyKey)) return;
  const used = onceKeys.get(attempt) ?? new Set();
  const name = `${call} ${context.service} ${key}`;
  if (!used.has(name)) return void onceKeys.set(attempt, used.add(name));
  const step = currentStep();
  if (step !== null) {
    reportDoubt(context, 'reused_key', step.caller, `the step ${decodeURIComponent(step.name)}`, REUSED_KEY_REMEDY);
    return refuseReusedKey(decodeURIComponent(step.name));
  }
  const subject = `the handler with the key ${JSON.stringify(attempt.idempotencyKey)}`;
  const message = `service ${context.service}: ${subject} ${CAUSES.reused_key.fact}. ${REUSED_KEY_REMEDY}`;
  warnOnce(context, 'reused_key', '', message);
}

function warnOnce({ metrics }: KitContext, cause: DoubtCause, place: string, message: string): void {
  const warned = warnings.get(metrics.doubts) ?? new Set();
  if (warned.has(`${cause} ${place}`)) return;
  warnings.set(metrics.doubts, warned.add(`${cause} ${place}`));
  process.emitWarning(message, { type: 'KvorumWarning', code: `KVORUM_${cause.toUpperCase()}` });
}
