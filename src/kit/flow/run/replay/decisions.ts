/** Decisions of an operator for one held run. They have the effect of the options in the code. */
import { REAL_ENVIRONMENT } from '../../../../base/environment.ts';
import { randomId } from '../../../../base/random-id.ts';
import { missing, modRevision, type Client } from '../../../../client/index.ts';
import { KvorumError } from '../../../../errors.ts';
import { checkPart, ServiceKeys } from '../../../keys.ts';
import type { RunDecisions, RunRecord } from '../../stored/records.ts';
import { putJson } from '../../repair/repair-calls.ts';
import { requestsKey } from '../../stored/repair-request.ts';
import { DECISION_CAUSE, NOW } from '../../requests/requests.ts';
import { haltOf } from '../../stop/stored-stop.ts';
import { decisionsKey, Journal } from '../../stored/journal.ts';
import { putText } from '../../requests/early-messages.ts';

function typeOf(name: string): string {
  return /^(wait|sleep)\//u.exec(name)?.[1] ?? 'step';
}

export interface DecidedRun {
  readonly service: string;
  readonly flow: string;
  readonly id: string;
}

/**
 * Stores decisions beside the earlier ones, and wakes the run. Rejects with ERR_NOT_FOUND if there
 * is no such unfinished run, and with ERR_CAS_FAILED if it is not held. A failed run that
 * lacks the undo of a renamed step counts as held. `author`: for the record of the run.
 */
export async function continueRun(
  client: Client,
  { service, flow, id }: DecidedRun,
  { steps = [], removed = [] }: RunDecisions,
  author = 'unknown',
): Promise<void> {
  const keys = new ServiceKeys(checkPart('service', service));
  const key = keys.run(checkPart('flow', flow), checkPart('id', id));
  const what = `the run ${id} of ${flow}`;
  // Before the journal, so that the guards cover all that was read.
  const [record, stored] = await Promise.all([client.get(key), client.get(decisionsKey(key))]);
  const { journal } = await Journal.read(client, key);
  if (record === null || journal === null)
    throw new KvorumError('ERR_NOT_FOUND', `${what} has finished, or never began`);
  const { run, ...fields } = JSON.parse(record.value) as RunRecord;
  const halt = haltOf(fields);
  if (halt?.state !== 'held' && halt?.stop.kind !== 'missingUndo') {
    throw new KvorumError('ERR_CAS_FAILED', `${what} is not held`);
  }
  const begun = new Set(
    [...journal.entries].flatMap(([name, { next = [] }]) => [name, ...next].map(decodeURIComponent)),
  );
  for (const name of [...steps.flatMap(({ was }) => was ?? []), ...removed]) {
    if (begun.has(name)) continue;
    throw new KvorumError('ERR_INVALID_ARGUMENT', `${what} has not begun ${name}. It has: ${[...begun].join(', ')}`);
  }
  for (const { name, was } of steps) {
    if (was === undefined || typeOf(name) === typeOf(was)) continue;
    throw new KvorumError(
      'ERR_INVALID_ARGUMENT',
      `${name} cannot stand for ${was}: both must be steps, waits or sleeps`,
    );
  }
  const names = new Set(steps.map(({ name }) => checkPart('name of a step', name)));
  if (names.size < steps.length) throw new KvorumError('ERR_INVALID_ARGUMENT', 'a step has two decisions: give one');
  const earlier = journal.decisions;
  const decisions: RunDecisions = {
    steps: [...(earlier.steps ?? []).filter(({ name }) => !names.has(name)), ...steps],
    removed: [...new Set([...(earlier.removed ?? []), ...removed])],
  };
  const { succeeded } = await client.txn({
    if: [
      modRevision(key).is(record.modRevision),
      stored === null ? missing(decisionsKey(key)) : modRevision(stored.key).is(stored.modRevision),
    ],
    then: [
      putText(decisionsKey(key), JSON.stringify(decisions)),
      putText(keys.timer(NOW, flow, id, DECISION_CAUSE), ''),
      putJson(`${requestsKey(keys, { flow, id })}continue-${randomId(REAL_ENVIRONMENT)}`, {
        action: 'continue',
        author,
        run,
        createRevision: record.createRevision,
      }),
    ],
  });
  if (!succeeded) throw new KvorumError('ERR_CAS_FAILED', `${what} has changed meanwhile: look at it again`);
}
