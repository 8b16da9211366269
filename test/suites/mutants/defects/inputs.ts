/** Seeded defects that give an input to the wrong run, cluster or handler, or lose it. */
import { inArea } from '../types.ts';

export const inputs = inArea('kit', [
  {
    name: 'start-accepts-another-input',
    file: 'src/kit/flow/requests/requests.ts',
    about: 'The same id with another input is refused.',
    find: 'checkSameInput(start, run.record);',
    replace: 'checkSameInput(start, null);',
  },
  {
    name: 'forgotten-id-accepts-another-input',
    file: 'src/kit/flow/flows.ts',
    about: 'A caller does not get the result of another input from kit_runs.',
    find: 'checkSameInput(asked, finished);',
    replace: 'checkSameInput(asked, null);',
  },
  {
    name: 'transact-accepts-another-input',
    file: 'src/kit/flow/requests/service-transaction.ts',
    about: 'A transaction that starts an id with another input writes nothing.',
    find: 'checkSameInput({ ...start, input }, JSON.parse(found) as StoredStart);',
    replace: 'checkSameInput({ ...start, input }, null as StoredStart | null);',
  },
  {
    name: 'inputs-of-two-versions-are-compared',
    file: 'src/kit/flow/requests/same-input.ts',
    about: 'Only inputs of the same version are compared.',
    find: 'versions[0] !== versions[1] && !versions.includes(0)',
    replace: 'false',
  },
  {
    name: 'another-input-blocks-the-outbox',
    file: 'src/kit/tx/placed-items.ts',
    about: 'The outbox reports a start with another input, and goes on.',
    find: "'ERR_IDEMPOTENCY_MISMATCH',",
    replace: '',
  },
  {
    name: 'tx-accepts-another-request',
    file: 'src/kit/tx/transactions.ts',
    about: 'The key of a transaction belongs to one request.',
    find: '{ ...earlier, request: first }',
    replace: '{ ...earlier, request: first && hash }',
  },
  {
    name: 'deploy-gives-up-events',
    file: 'src/kit/topic/versions/handler-history.ts',
    about: 'An event waits for a handler that it has ever had.',
    find: 'return { ...history, versions: [...entries.values()] };',
    replace: 'return { ...history, versions: added.map((name) => entries.get(idOf(name))!) };',
  },
  {
    name: 'forgotten-handler-counts-as-dropped',
    file: 'src/kit/topic/versions/unhandled-events.ts',
    about: 'A parked event stays if the cluster has lost the handler history.',
    find: ' && this.#handled.hasEntry(topic, event);',
    replace: ';',
  },
  {
    name: 'non-retryable-handler-is-retried',
    file: 'src/kit/topic/subscriber/attempts.ts',
    about: 'An event whose handler throws a NonRetryableError waits for an operator at once.',
    find: 'if (!NonRetryableError.is(error)) return false;',
    replace: 'if (!NonRetryableError.is(error) || error instanceof Error) return false;',
  },
  {
    name: 'outbox-ends-before-the-backups',
    file: 'src/kit/tx/cleaner.ts',
    about: 'The outbox lasts longer than the default backups reach back.',
    find: 'OUTBOX_RETENTION_MS = 4 * DAY_MS;',
    replace: 'OUTBOX_RETENTION_MS = 3 * DAY_MS;',
  },
  {
    name: 'service-without-endpoints-starts-alone',
    file: 'src/kit/own-node.ts',
    about: 'A service without endpoints does not start a cluster of its own.',
    find: 'return hasData ? OWN_CLUSTER : undefined;',
    replace: 'return OWN_CLUSTER;',
  },
  {
    name: 'service-leaves-its-own-cluster',
    file: 'src/kit/own-node.ts',
    about: 'A service does not choose between its data directory and a variable.',
    find: 'return hasData ? undefined : readVariable(process.env, variable);',
    replace: 'return readVariable(process.env, variable);',
  },
]);
