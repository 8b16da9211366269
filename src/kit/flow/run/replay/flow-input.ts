/**
 * Brings the input of a run into the form that the current function of its flow expects: converts
 * the input of an older version, and checks it with the schema.
 *
 * A replay must take the same path, but a schema may add a random id or the time. So a run stores
 * what its function has got, and keeps the values that the schema has once made.
 */
import { isDeepStrictEqual } from 'node:util';

import { messageOf } from '../../../../errors.ts';
import { ownCopy } from '../../../own-copy.ts';
import { approvedInput } from '../../../flow-name.ts';
import { asJson, inputVersionOf, type InputFields, type RunRecord } from '../../stored/records.ts';
import type { DeclaredFlow } from '../run-types.ts';

export interface CurrentInput {
  /** Input of the function. */
  readonly value: unknown;
  /** Fields of the record that change if the run continues with it. Null for none. */
  readonly fields: InputFields | null;
}

/**
 * Throws if the input does not fit, or its conversion fails. `from`: version for which the input
 * was made. If `migrate` lacks that version, the input is taken to have the current form.
 */
export function currentInput(flow: DeclaredFlow, record: RunRecord, from = inputVersionOf(record)): CurrentInput {
  const migrate = flow.migrate.get(from);
  if (migrate === undefined) return checkedInput(flow, record);
  const input = migrated(migrate, record.input, from);
  const { value, fields } = checkedInput(flow, { input });
  return { value, fields: { input, checkedInput: fields?.checkedInput, askedVersion: flow.version } };
}

/** Without a schema, the function gets what it got before. Throws if the input does not fit. */
export function checkedInput(flow: Pick<DeclaredFlow, 'name' | 'input'>, record: InputFields): CurrentInput {
  const { input, checkedInput: former = input } = record;
  if (flow.input === undefined) return { value: former, fields: null };
  const value = withValuesOf(former, asJson('the checked input', approvedInput(flow, ownCopy(input))), input);
  if (isDeepStrictEqual(value, former)) return { value, fields: null };
  asJson('the input, together with its checked form,', [input, value]);
  return { value, fields: { checkedInput: value } };
}

function migrated(migrate: (old: unknown) => unknown, input: unknown, from: number): unknown {
  try {
    const output = migrate(ownCopy(input));
    if (output === undefined && input !== undefined) throw new Error('it has returned nothing');
    return asJson('its result', output);
  } catch (error) {
    throw new Error(`migrate[${from}] has failed: ${messageOf(error)}`, { cause: error });
  }
}

/** Returns `output`, with the values of `former` that a schema has added to `given`, or changed. */
function withValuesOf(former: unknown, output: unknown, given: unknown): unknown {
  if (former === undefined || isDeepStrictEqual(former, given)) return output;
  if (!hasFields(former) || !hasFields(output) || !hasFields(given)) return former;
  for (const name of Object.keys(output)) output[name] = withValuesOf(former[name], output[name], given[name]);
  return output;
}

function hasFields(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null;
}
