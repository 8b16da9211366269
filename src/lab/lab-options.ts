/** Checks the options of the lab. A misspelt option must not turn into a run that proves less. */
import { isModelName, MODELS } from '../checker/index.ts';
import { invalid } from '../errors.ts';
import type { FaultLabOptions, LabRunOptions, LabServiceOptions } from './lab-api.ts';
import type { ListedNemesis } from './types.ts';

type Names<Options> = Readonly<Record<keyof Options, 1>>;

export const LAB_OPTIONS: Names<FaultLabOptions> = { nodes: 1, seed: 1, args: 1, log: 1 };
export const SERVICE_OPTIONS: Names<LabServiceOptions> = {
  instances: 1,
  name: 1,
  env: 1,
  backends: 1,
  cwd: 1,
  ready: 1,
  startTimeout: 1,
  stopTimeout: 1,
};
const RUN_OPTIONS: Names<LabRunOptions> = {
  model: 1,
  init: 1,
  check: 1,
  invariant: 1,
  faults: 1,
  time: 1,
  clients: 1,
  rate: 1,
  timeout: 1,
  isRefusal: 1,
  out: 1,
};

export function checkNames(options: object, known: object): void {
  const unknown = Object.keys(options).find((name) => !Object.hasOwn(known, name));
  if (unknown !== undefined) throw invalid(`there is no option ${unknown}; there are ${Object.keys(known).join(', ')}`);
}

export function wholeNumber(name: string, value: number, from: number, to: number): number {
  if (Number.isInteger(value) && value >= from && value <= to) return value;
  throw invalid(
    `${name} must be a whole number from ${from} to ${to}, not ${typeof value === 'string' ? `"${String(value)}"` : value}`,
  );
}

export function checkCommand(command: unknown): void {
  if (
    Array.isArray(command) &&
    command.length > 0 &&
    command.every((word) => typeof word === 'string') &&
    command[0] !== ''
  )
    return;
  throw invalid(`the command must be a list of words, such as ['node', 'wallet.js'], not ${JSON.stringify(command)}`);
}

/** Returns `wallet` for `node --watch src/wallet.js`, and `service` if no word is a file. */
export function nameOf(command: readonly string[]): string {
  const names = command.map((word) => /(?:^|[\\/])([\w-]+)\.[a-z]{2,3}$/iu.exec(word)?.[1]);
  return names.findLast((name) => name !== undefined) ?? 'service';
}

/** Checks what needs no default, and returns the nemeses that the options ask for. */
export function checkRun(
  options: LabRunOptions,
  act: unknown,
  all: readonly ListedNemesis[],
): readonly ListedNemesis[] {
  checkNames(options, RUN_OPTIONS);
  const { model, check, invariant, faults, time } = options;
  if (typeof act !== 'function') throw invalid('run needs a function that the clients call, after the options');
  if (check !== undefined && typeof check !== 'function') throw invalid('check must be a function');
  if (invariant !== undefined && typeof invariant !== 'function') throw invalid('invariant must be a function');
  if (model === undefined && check === undefined && invariant === undefined)
    throw invalid('run needs a model or a check or an invariant, or it could find nothing');
  if (
    model !== undefined &&
    !(typeof model === 'string' ? isModelName(model) : typeof Object(model).check === 'function')
  ) {
    throw invalid(`there is no model ${JSON.stringify(model)}; there are ${Object.keys(MODELS).join(', ')}`);
  }
  if (faults === undefined) return all;
  if (typeof faults === 'function') {
    if (time !== undefined)
      throw invalid('time has no effect if faults is a function: the run ends with that function');
    return [];
  }
  const names = all.map(({ nemesis }) => nemesis.name);
  const wanted: readonly string[] = [faults].flat();
  const unknown = wanted.find((name) => !names.includes(name));
  if (unknown !== undefined)
    throw invalid(`there is no fault ${JSON.stringify(unknown)}; there are ${names.join(', ')}`);
  return all.filter(({ nemesis }) => wanted.includes(nemesis.name));
}
