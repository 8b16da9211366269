/**
 * Requests repairs of runs and of parked events through a client. Also runs in a browser. A request
 * is a key below the prefix of the service, so it needs `write` for that, and reaches a service
 * that is down.
 */
import { REAL_ENVIRONMENT, sleep, type ClientEnvironment } from '../../../base/environment.ts';
import { shardOfKey } from '../../../base/key-hash.ts';
import { randomId } from '../../../base/random-id.ts';
import { TEXT_TYPE } from '../../../base/utf8.ts';
import { createRevision, missing, modRevision } from '../../../client/txn.ts';
import type { DeleteOperation, Guard, PutOperation } from '../../../client/txn.ts';
import { invalidOption, KvorumError } from '../../../errors.ts';
import { checkPart, ServiceKeys, shardOf } from '../../keys.ts';
import { readRun, readWholeInput, type RunReader, type ServiceRun } from '../record/read-run.ts';
import { bytesOf, MAX_RUN_BYTES, RESERVED_BYTES, restartsOf, RUN_FORMAT, startFields } from '../stored/records.ts';
import type { FinishedRun, RunRecord } from '../stored/records.ts';
import { blockedStep, isKeylessStop } from '../stop/run-stop.ts';
import { refusalKey, requestsKey, WITHOUT_EFFECT } from '../stored/repair-request.ts';
import type { Repair, RepairRefusal, RepairRequest } from '../stored/repair-request.ts';
import { concernsUndo, conflict, refusalOf, restartRefusal } from './repair-rules.ts';

interface StoredEntry {
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
}

/** The console can send only text keys, comparisons of numbers, puts and deletions. */
export interface RepairCommit {
  readonly if: readonly Guard<never>[];
  readonly then: readonly (PutOperation | DeleteOperation)[];
}

/** Part of a `Client` that repairs need. */
export interface RepairClient extends RunReader {
  get(key: string): Promise<StoredEntry | null>;
  txn(commit: RepairCommit): Promise<{ readonly succeeded: boolean }>;
}

export interface RepairSettings {
  /** Name for the record of the run. The owner adds the principal that has written the request. */
  readonly author: string;
  /** Time to wait for the answer of the owner. Default 5000. */
  readonly waitMs?: number | undefined;
  /** `startedAt` of the run that the operator has looked at. Another run of the id is refused. */
  readonly startedAt?: number | null | undefined;
  /** A retry only of this step, while the run is stuck because the step has used no key. */
  readonly keylessStep?: string | undefined;
  readonly environment?: ClientEnvironment | undefined;
}

/** Result of `cancel`, `retry`, `settle`, `undo` and `restart`. */
export interface RepairResult {
  /** False: the request is stored, and takes effect as soon as an instance can perform it. */
  readonly isApplied: boolean;
  /** Only for `settle`: whether it concerns the undo of the step. */
  readonly isUndo?: boolean;
}

export interface ParkedEvent {
  readonly service: string;
  readonly topic: string;
  readonly key: string;
  /** Position of the first parked event of the key, as `listParked` returns it. */
  readonly position: number;
}

const WAIT_MS = 5000;
/** Pauses between the reads of the answer: the first one, and the longest one. */
const FIRST_POLL_MS = 10;
const MAX_POLL_MS = 250;
/** Size of a note or reason. The record of a run has room for ten repairs. */
const MAX_NOTE_BYTES = 500;
/** Number of unanswered requests for a run. */
const MAX_REQUESTS = 20;
/** Number of attempts if the run ends or starts between the read and the commit. */
const MAX_ATTEMPTS = 3;

/**
 * Stores a request, and waits for the answer of the run's owner. Rejects with ERR_NOT_FOUND if the
 * run or the step is unknown, with ERR_RUN_FINISHED if the run has ended, and with ERR_CAS_FAILED
 * if its state does not allow the repair. The owner reports a later refusal to its `onError`.
 */
export async function repairRun(
  client: RepairClient,
  run: ServiceRun,
  repair: Repair,
  settings: RepairSettings,
): Promise<RepairResult> {
  const result = await repairIfExists(client, run, repair, settings);
  if (result !== null) return result;
  throw refusalError(run, repair.action, { code: 'ERR_NOT_FOUND', message: `${run.service} has no such run` });
}

/** Like `repairRun`, but resolves with null if the run is unknown. */
export async function repairIfExists(
  client: RepairClient,
  run: ServiceRun,
  repair: Repair,
  settings: RepairSettings,
): Promise<RepairResult | null> {
  const { startedAt, keylessStep, environment = REAL_ENVIRONMENT } = settings;
  const { action } = repair;
  const keys = new ServiceKeys(checkPart('service', run.service));
  const { key, fields } = newRequest(run, repair, settings);
  const input = 'input' in repair ? { input: checkParsed('input', repair.input) } : null;
  const refuse = (refusal: RepairRefusal): KvorumError => refusalError(run, action, refusal);
  for (let i = 0; i < MAX_ATTEMPTS; i++) {
    // Before the description, so that the guard of the commit covers it.
    const entry = await client.get(action === 'restart' ? keys.finished(run.flow, run.id) : keys.run(run.flow, run.id));
    const description = await readRun(client, run);
    if (description === null) return null;
    if (startedAt !== undefined && startedAt !== description.startedAt) break;
    if (keylessStep !== undefined && !isKeylessStop(description.stop, keylessStep)) break;
    if (action === 'cancel' && description.repairs.some((each) => each.action === 'cancel')) return { isApplied: true };
    const refusal =
      refusalOf(description, action, fields.step) ??
      (repair.action === 'restart' ? restartRefusal(description, repair.repeat ?? []) : null);
    if (refusal !== null) throw refuse(refusal);
    const hasFailed = description.error !== null;
    if (repair.action === 'settle' && (repair.hasFailed ?? hasFailed) !== hasFailed) break;
    const target = repair.action === 'settle' ? { isUndo: concernsUndo(description, repair) } : {};
    const blocked = action === 'retry' ? blockedStep(description.stop) : null;
    if (entry === null) continue;
    if ((description.requestedRepairs?.length ?? 0) >= MAX_REQUESTS) {
      throw refuse(conflict(`it has ${MAX_REQUESTS} requests without an answer. Start an instance of ${run.service}`));
    }
    const request: RepairRequest = {
      ...fields,
      ...target,
      ...(description.stop?.kind === 'lostWrites' && { isOfLoss: true }),
      ...(blocked !== null && { blockedStep: blocked }),
      ...(keylessStep !== undefined && { step: keylessStep }),
      run: (JSON.parse(entry.value) as RunRecord | FinishedRun).run,
      ...(action !== 'restart' && { createRevision: entry.createRevision }),
    };
    // The run may have come to another stop meanwhile.
    const isUnchanged =
      keylessStep === undefined ? [] : [modRevision(keys.run(run.flow, run.id)).is(entry.modRevision)];
    const commit =
      action === 'restart'
        ? await restartCommit(client, run, entry, { input, at: environment.wallNow?.() ?? Date.now() })
        : { if: [createRevision(keys.run(run.flow, run.id)).is(entry.createRevision), ...isUnchanged], then: [] };
    const { succeeded } = await client.txn({ ...commit, then: [putJson(key, request), ...commit.then] });
    if (!succeeded && keylessStep !== undefined) continue;
    if (!succeeded && action === 'restart') throw refuse(conflict('it was restarted meanwhile'));
    if (!succeeded) throw refuse({ code: 'ERR_RUN_FINISHED', message: 'it has ended meanwhile' });
    return { isApplied: await awaitAnswer(client, run, action, key, settings), ...target };
  }
  throw refuse(conflict('it has changed meanwhile. Look at it again'));
}

/** Validates a repair. Returns the key of its request, and the fields that the caller decides. */
export function newRequest(
  { service, flow, id }: ServiceRun,
  repair: Repair,
  { author, environment = REAL_ENVIRONMENT }: RepairSettings,
): { readonly key: string; readonly fields: Omit<RepairRequest, 'run'> } {
  const { action } = repair;
  const fields = { action, author: checkPart('author', author), ...fieldsOf(repair) };
  const prefix = requestsKey(new ServiceKeys(service), { flow: checkPart('flow', flow), id: checkPart('id', id) });
  return { key: `${prefix}${fields.withoutEffect ? WITHOUT_EFFECT : action}-${randomId(environment)}`, fields };
}

/** Resolves with false if the owner has not answered in time. Rejects with its refusal. */
export async function awaitAnswer(
  client: RepairClient,
  run: ServiceRun,
  action: Repair['action'],
  request: string,
  { waitMs = WAIT_MS, environment = REAL_ENVIRONMENT }: RepairSettings,
): Promise<boolean> {
  if (!(await isAnswered(client, request, waitMs, environment))) return false;
  const refused = await client.get(refusalKey(new ServiceKeys(run.service), request));
  if (refused !== null) throw refusalError(run, action, JSON.parse(refused.value) as RepairRefusal);
  return true;
}

/**
 * Asks a service to try a parked event at once, or to drop it. Rejects with ERR_NOT_FOUND if the
 * event is not parked any more.
 */
export async function repairParked(
  client: RepairClient,
  { service, topic, key, position }: ParkedEvent,
  action: 'retry' | 'drop',
  { waitMs = WAIT_MS, environment = REAL_ENVIRONMENT }: Pick<RepairSettings, 'waitMs' | 'environment'> = {},
): Promise<RepairResult> {
  const keys = new ServiceKeys(checkPart('service', service));
  const shard = shardOf(checkPart('key', key));
  const request = keys.request(shard, checkPart('topic', topic), key, position);
  const { succeeded } = await client.txn({
    if: [createRevision(keys.parkedEvent(shard, topic, key, position)).isNot(0)],
    then: [putText(request, action === 'retry' ? 'replay' : action)],
  });
  if (!succeeded) {
    throw new KvorumError(
      'ERR_NOT_FOUND',
      `${service} has no parked event ${position} of ${topic} with the key ${key}`,
    );
  }
  return { isApplied: await isAnswered(client, request, waitMs, environment) };
}

export function refusalError(
  { flow, id }: Pick<ServiceRun, 'flow' | 'id'>,
  action: RepairRequest['action'],
  { code, message }: RepairRefusal,
): KvorumError {
  return new KvorumError(code, `cannot ${action} the run ${id} of ${flow}: ${message}`);
}

/** Validates the arguments before the first `await`. */
function fieldsOf(repair: Repair): Pick<RepairRequest, 'step' | 'result' | 'note' | 'withoutEffect'> {
  if (repair.action === 'cancel')
    return repair.reason === undefined ? {} : { note: checkNote('reason', repair.reason) };
  if (repair.action === 'restart' && !Array.isArray(repair.repeat ?? []))
    throw invalidOption('repeat', 'must be an array with the names of steps');
  if (repair.action !== 'settle') return {};
  const { step, note, result, withoutEffect = false } = repair;
  if (typeof withoutEffect !== 'boolean' || (withoutEffect && result !== undefined))
    throw invalidOption('withoutEffect', 'must be true or false, and excludes a result');
  const fields = {
    step: checkPart('step', step),
    note: checkNote('note', note),
    result: checkParsed('result', result),
  };
  return withoutEffect ? { ...fields, withoutEffect } : fields;
}

/**
 * Checks a value that comes from `JSON.parse`, which reads `1e999` as Infinity. A service checks
 * its values with `asJson` first: that function would add 1 kB to the console's script.
 */
function checkParsed(option: string, value: unknown): unknown {
  const text = JSON.stringify([value], (_, each: unknown) => {
    if (each === Infinity || each === -Infinity) throw invalidOption(option, 'has a number that is too large for JSON');
    return each;
  });
  if (bytesOf(text) - 2 <= MAX_RUN_BYTES - RESERVED_BYTES) return value;
  throw new KvorumError('ERR_TOO_LARGE', `${option} is larger than 1 MiB, the limit of a run`);
}

function checkNote(option: string, note: unknown): string {
  if (typeof note === 'string' && note.trim() !== '' && bytesOf(JSON.stringify(note)) - 2 <= MAX_NOTE_BYTES)
    return note;
  throw invalidOption(option, `must be a text of 1 to ${MAX_NOTE_BYTES} bytes`);
}

/** Replaces the record of a run by a new run, which an owner of any version executes. */
async function restartCommit(
  client: RepairClient,
  run: ServiceRun,
  entry: StoredEntry,
  given: { readonly input: { readonly input: unknown } | null; readonly at: number },
): Promise<RepairCommit> {
  const { service, flow, id } = run;
  const keys = new ServiceKeys(service);
  const finished = JSON.parse(entry.value) as FinishedRun;
  const found = given.input ?? (await readWholeInput(client, run, finished));
  if (found === null) throw refusalError(run, 'restart', conflict('its input is not stored. Give an input'));
  const { input } = found;
  const parent = finished.parent ?? finished.formerParent;
  const record: RunRecord = {
    run: restartedRunId(finished.row?.origin ?? finished.run, input),
    format: RUN_FORMAT,
    ...startFields(given.input === null ? finished.askedVersion : undefined),
    input,
    at: Math.floor(given.at),
    mayRepeat: true,
    ...(finished.trace !== undefined && { trace: finished.trace }),
    ...(parent !== undefined && { formerParent: { flow: parent.flow, id: parent.id } }),
  };
  return {
    if: [modRevision(keys.finished(flow, id)).is(entry.modRevision), missing(keys.run(flow, id))],
    then: [
      { type: 'delete', key: keys.finished(flow, id) },
      { type: 'delete', key: keys.wholeInput(flow, id) },
      putJson(keys.run(flow, id), record),
      // Due at once.
      putText(keys.timer(0, flow, id, ''), ''),
    ],
  };
}

/**
 * Returns an id that no earlier run of this chain of restarts has. It is not random: if a restored
 * cluster has lost the restart, its repetition with the same input gets the same idempotency keys.
 * `origin`: see `originOf`. So the row of a restart proves the end of each round before it.
 */
function restartedRunId(origin: string, input: unknown): string {
  const { first, count } = restartsOf(origin);
  return `${first}~${count + 1}~${shardOfKey(JSON.stringify({ input }), 2 ** 30).toString(36)}`;
}

/** The owner deletes a request with its answer. */
async function isAnswered(
  client: RepairClient,
  request: string,
  waitMs: number,
  environment: ClientEnvironment,
): Promise<boolean> {
  const end = environment.now() + waitMs;
  for (let pauseMs = FIRST_POLL_MS; environment.now() < end; pauseMs = Math.min(MAX_POLL_MS, 2 * pauseMs)) {
    await sleep(environment, pauseMs);
    if ((await client.get(request)) === null) return true;
  }
  return false;
}

export function putJson(key: string, value: RepairRequest | RunRecord): PutOperation {
  return putText(key, JSON.stringify(value));
}

/** The client's `put` and `del` would bring their check of options into the console's script. */
function putText(key: string, value: string): PutOperation {
  return { type: 'put', key, value, contentType: TEXT_TYPE };
}
