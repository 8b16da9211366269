/** Turns the fields of a dialog into a repair of a run, and into the equivalent command. */
import { KvorumError } from '../../src/errors.ts';
import { refusalOf } from '../../src/kit/browser-tools.ts';
import type { Repair, RepairAction, RunDescription } from '../../src/kit/browser-tools.ts';
import { commandLine, nameWords } from './command-line.ts';
import type { FoundRun } from './run-search.ts';

export interface RepairFields {
  readonly step: string;
  /** The note of `settle`, or the reason of `cancel`. */
  readonly note: string;
  /** The result of `settle`, or the input of `restart`. Empty: none. */
  readonly json: string;
  /** Option of `settle`. */
  readonly withoutEffect?: boolean;
  /** Option of `restart`. */
  readonly repeat?: readonly string[];
}

/** A string or a number of JSON text. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/gu;

/** Returns the repairs that the run allows. A waiting run has nothing to retry or settle. */
export function actionsOf(run: RunDescription): readonly RepairAction[] {
  const isIdle = run.state === 'waiting' && run.reason === null;
  const actions = isIdle ? (['cancel'] as const) : (['retry', 'settle', 'undo', 'restart', 'cancel'] as const);
  return actions.filter((action) => refusalOf(run, action) === null);
}

/** Throws ERR_INVALID_ARGUMENT for a field that is not JSON. */
export function repairOf(action: RepairAction, { step, note, json, withoutEffect, repeat }: RepairFields): Repair {
  const hasJson = json.trim() !== '';
  if (action === 'retry' || action === 'undo') return { action };
  if (action === 'cancel') return note.trim() === '' ? { action } : { action, reason: note };
  if (action === 'restart')
    return { action, ...(hasJson && { input: parsed('input', json) }), ...(repeat && { repeat }) };
  if (withoutEffect === true) return { action, step, note, withoutEffect };
  return { action, step, note, ...(hasJson && { result: parsed('result', json) }) };
}

export function repairCommand(action: RepairAction, run: FoundRun, fields: RepairFields): string {
  const { step, note, json, withoutEffect = false, repeat = [] } = fields;
  const given = (flag: string, value: string): string[] => (value.trim() === '' ? [] : [flag, value]);
  const options = {
    cancel: given('--reason', note),
    retry: [],
    undo: [],
    settle: ['--step', step, ...(withoutEffect ? ['--without-effect'] : given('--result', json)), '--note', note],
    restart: [...given('--input', json), ...repeat.flatMap((name) => ['--repeat', name])],
  };
  return kitCommand(action, [run.service, run.flow, run.id], options[action]);
}

export function kitCommand(name: string, names: readonly string[], options: readonly string[] = []): string {
  const words = nameWords(...names);
  // No option may follow `--`.
  const rest = words.length > names.length ? [...options, ...words] : [...words, ...options];
  return commandLine(['kvorum', 'kit', name, ...rest]);
}

function parsed(field: string, json: string): unknown {
  let value: unknown;
  try {
    value = JSON.parse(json);
  } catch (cause) {
    const message = `The ${field} is not JSON. Text needs double quotes. ${(cause as Error).message}`;
    throw new KvorumError('ERR_INVALID_ARGUMENT', message, { cause });
  }
  const inexact = json.match(TOKEN)?.find((token) => /^-?\d{16,}$/u.test(token) && String(Number(token)) !== token);
  if (inexact === undefined) return value;
  throw new KvorumError('ERR_INVALID_ARGUMENT', `The number ${inexact} is too large to be exact. Put it in quotes.`);
}
