/**
 * Stores a value of a setting for an operator, after all its readers have accepted the value.
 *
 * JSON Schema cannot express every schema, for example `refine` of Zod. So running instances check
 * a proposal with their own schemas. The stored JSON Schema decides for readers that do not answer.
 */
import { REAL_ENVIRONMENT, sleep, type ClientEnvironment } from '../../base/environment.ts';
import { randomId } from '../../base/random-id.ts';
import { missing, put, text, type Client } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { checkPart, ServiceKeys } from '../keys.ts';
import { instancesOf, unknownName, unlessForbidden } from '../names/known-names.ts';
import { compileSchema } from '../schema/event-schema.ts';
import { proposalKey, readDeclaration, type Proposal } from './declarations.ts';
import { declaredBy, readersOf, type SettingReader } from './setting-list.ts';

/** Longest wait for the answers. An instance that is silent for 5 s loses its lease. */
const ANSWER_MS = 3000;
const POLL_MS = 50;
/** Time after which the proposal of an interrupted command ends. */
const PROPOSAL_TTL = '10s';

export interface SettingChange {
  readonly service: string;
  readonly name: string;
  /** A JSON value. */
  readonly value: unknown;
  /** Stores the value without any check. */
  readonly isForced?: boolean | undefined;
}

export interface SettingChanged {
  readonly revision: number;
  /** Number of running instances that have accepted the value. */
  readonly acceptedBy: number;
  /** Limits of the check, as sentences. */
  readonly warnings: readonly string[];
}

/**
 * Rejects with ERR_NOT_FOUND for a name that no code declares, and with ERR_INVALID_ARGUMENT if a
 * reader refuses the value. Rejects with ERR_CAS_FAILED while another change is being checked.
 */
export async function changeSetting(
  cluster: Client,
  change: SettingChange,
  environment: ClientEnvironment = REAL_ENVIRONMENT,
): Promise<SettingChanged> {
  const client = cluster.with(text);
  const key = new ServiceKeys(change.service).setting(checkPart('name', change.name));
  const checked = change.isForced === true ? { acceptedBy: 0, warnings: [] } : await check(client, change, environment);
  const { revision } = await client.put(key, JSON.stringify(change.value), { contentType: 'application/json' });
  return { revision, ...checked };
}

async function check(
  client: Client,
  change: SettingChange,
  environment: ClientEnvironment,
): Promise<Omit<SettingChanged, 'revision'>> {
  const { service, name, value } = change;
  const all = await readersOf(client, service);
  const declared = all.filter((reader) => reader.name === name);
  if (declared.length === 0) throw await undeclared(client, change, all);
  const isRunning = declared.some(({ instance }) => instance !== null);
  const readers = isRunning ? await propose(client, change, declared, environment) : declared;
  const refusals = new Set<string>();
  const warnings = new Set<string>();
  for (const reader of readers) {
    const problem = reader.answer === undefined ? problemOf(reader, value) : reader.answer.problem;
    if (problem !== null) refusals.add(`${labelOf(reader)} refuses the value: ${problem}`);
    else if (reader.answer === undefined) warnings.add(warningOf(reader));
  }
  if (refusals.size > 0) {
    throw new KvorumError('ERR_INVALID_ARGUMENT', `${[...refusals].join('. ')}. Nothing was stored`, {
      details: { option: 'value', setting: name },
    });
  }
  const leases = new Set(readers.map(({ instance }) => instance?.lease));
  const others = (await unlessForbidden(instancesOf(client, service)))?.filter(({ lease }) => !leases.has(lease)) ?? [];
  if (others.length > 0) {
    warnings.add(`${others.length} of the instances of ${service} did not check the value: they lack the setting`);
  }
  return { acceptedBy: readers.filter(({ answer }) => answer !== undefined).length, warnings: [...warnings] };
}

async function undeclared(
  client: Client,
  { service, name }: SettingChange,
  readers: readonly SettingReader[],
): Promise<KvorumError> {
  if ((await readDeclaration(client, service)) !== null) {
    return unknownName('setting', name, [...new Set(readers.map((reader) => reader.name))].toSorted());
  }
  return new KvorumError(
    'ERR_NOT_FOUND',
    `the settings of ${service} are not known: start it with this release, or store the value unchecked with --force`,
  );
}

/** Asks the running instances. Returns the readers, with `answer` only if it is for this value. */
async function propose(
  client: Client,
  { service, name, value }: SettingChange,
  declared: readonly SettingReader[],
  environment: ClientEnvironment,
): Promise<SettingReader[]> {
  const key = proposalKey(new ServiceKeys(service), name);
  const id = randomId(environment);
  const proposal = JSON.stringify({ id, json: JSON.stringify(value) } satisfies Proposal);
  const services = [...new Set(declared.map(({ reader }) => reader))];
  const lease = await client.lease({ ttl: PROPOSAL_TTL });
  try {
    const { succeeded } = await client.txn({ if: [missing(key)], then: [put(key, proposal, { lease: lease.id })] });
    if (!succeeded) {
      throw new KvorumError('ERR_CAS_FAILED', `another value of ${name} is being checked: repeat the command`);
    }
    const end = environment.now() + ANSWER_MS;
    for (;;) {
      await sleep(environment, POLL_MS);
      const readers = (await Promise.all(services.map((reader) => declaredBy(client, reader))))
        .flat()
        .filter((reader) => reader.service === service && reader.name === name)
        .map((reader) => (reader.answer?.id === id ? reader : { ...reader, answer: undefined }));
      const isComplete = readers.every(({ instance, answer }) => instance === null || answer !== undefined);
      if (isComplete || environment.now() >= end) return readers;
    }
  } finally {
    await lease.close();
  }
}

/** Checks a value against the stored JSON Schema. */
function problemOf({ name, schema }: SettingReader, value: unknown): string | null {
  if (schema === null) return null;
  try {
    compileSchema(`setting ${JSON.stringify(name)}`, schema).validate(`setting ${JSON.stringify(name)}`, value);
    return null;
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_INVALID_ARGUMENT')) throw error;
    return error.message;
  }
}

function warningOf(reader: SettingReader): string {
  const cause = reader.instance === null ? `no instance of ${reader.reader} runs with the setting` : null;
  const effect =
    reader.schema === null
      ? 'the value is unchecked, since the schema has no JSON form'
      : 'only the JSON Schema was checked, without rules such as refine()';
  return `${cause ?? `an instance of ${labelOf(reader)} does not answer`}: ${effect}`;
}

function labelOf({ reader, version }: SettingReader): string {
  return version === null ? reader : `${reader} (version ${version})`;
}
