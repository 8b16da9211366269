/**
 * Random transactions on a few numbers, with additions, pages and TTLs, and their serial model.
 *
 * Each transaction puts its outputs into a log key of its own, whose revision gives the order of
 * the commits. The model replays them on a map, and searches only for the order within a shared
 * commit. A transaction that has failed must fit a state between its call and its end.
 */
import { isDeepStrictEqual } from 'node:util';

import type { AddBounds, Entry, KeyTransaction } from '../../../src/client/index.ts';
import type { Chance } from '../../../src/lab/types.ts';

const KEYS = ['n/0', 'n/1', 'n/2', 'n/3', 'n/4', 'n/odd'];
/** Values of `n/odd`, to which some additions fail. */
const ODD_VALUES = [1, 'text', 1.5, Number.MAX_SAFE_INTEGER, Number.MIN_SAFE_INTEGER + 1];
export const INVALID = 'invalid';

export type NumberStep =
  | readonly ['add', key: string, amount: number, bounds: AddBounds]
  | readonly ['get', key: string]
  | readonly ['delete', key: string]
  | readonly ['put', key: string, value: unknown]
  | readonly ['list' | 'pop', after: string | undefined, limit: number | undefined];

export interface Program {
  readonly name: string;
  readonly steps: readonly NumberStep[];
  /** TTL of a further key. */
  readonly hold: '1s' | '1h' | null;
  readonly calledAt: number;
  endedAt: number;
  /** `thrown`: the outputs of a function that has thrown, or `INVALID`. */
  ending: { readonly value: unknown } | { readonly thrown: unknown } | 'none' | 'unknown';
}

interface Played {
  readonly program: Program;
  readonly outputs: unknown;
}

type State = ReadonlyMap<string, unknown>;

/** `mayFail`: the steps may meet a value that is no integer. */
export function randomNumberSteps(chance: Chance, mayFail: boolean): NumberStep[] {
  const isSale = chance.chance(0.5);
  return Array.from({ length: chance.between(1, isSale ? 2 : 5) }, (): NumberStep => {
    const key = chance.pick(KEYS.slice(0, isSale ? 2 : mayFail ? undefined : -1));
    const kind = isSale ? 'add' : chance.pick(['add', 'add', 'get', 'put', 'delete', 'list', 'pop'] as const);
    if (kind === 'add') {
      return [kind, key, chance.between(-3, 3), chance.pick([{}, { min: 0 }, { max: 5 }, { min: 0, max: 5 }])];
    }
    if (kind === 'put') return [kind, key, key === 'n/odd' ? chance.pick(ODD_VALUES) : chance.between(-1, 6)];
    if (kind === 'get' || kind === 'delete') return [kind, key];
    return [kind, chance.chance(0.3) ? key : undefined, chance.chance(0.8) ? chance.pick([1, 1, 2, 3]) : undefined];
  });
}

/** `nonce` tells the attempts of a program apart. */
export async function performProgram(
  tx: KeyTransaction,
  { name, steps, hold }: Program,
  nonce: () => number,
  pause: () => Promise<void> | undefined,
): Promise<unknown[]> {
  const outputs: unknown[] = [];
  for (const step of steps) {
    await pause();
    if (step[0] === 'add') outputs.push(await tx.add(step[1], step[2], step[3]));
    else if (step[0] === 'get') outputs.push(await tx.get(step[1]));
    else if (step[0] === 'put') tx.put(step[1], step[2]);
    else if (step[0] === 'delete') tx.delete(step[1]);
    else {
      const page = await tx.list({ prefix: 'n/', after: step[1], limit: step[2] });
      outputs.push(page.map(({ key, value }) => [key, value]));
      if (step[0] === 'pop' && page[0] !== undefined) tx.delete(page[0].key);
    }
  }
  if (hold !== null) tx.put(`holds/${name}`, true, { ttl: hold });
  tx.put(`log/${name}/${String(nonce()).padStart(8, '0')}`, outputs);
  return outputs;
}

/** Returns the state after a program, or null if the model has other outputs. */
function after(before: State, { program, outputs: expected }: Played): State | null {
  const state = new Map(before);
  const outputs: unknown[] = [];
  for (const step of program.steps) {
    if (step[0] === 'add') {
      const [, key, amount, { min = -Infinity, max = Infinity }] = step;
      const stored = state.get(key) ?? 0;
      const sum = (stored as number) + amount;
      const isAdded = sum >= min && sum <= max;
      if (!Number.isSafeInteger(stored) || (isAdded && !Number.isSafeInteger(sum))) {
        return expected === INVALID ? before : null;
      }
      if (isAdded) state.set(key, sum);
      outputs.push(isAdded);
    } else if (step[0] === 'get') outputs.push(state.get(step[1]) ?? null);
    else if (step[0] === 'put') state.set(step[1], step[2]);
    else if (step[0] === 'delete') state.delete(step[1]);
    else {
      const keys = KEYS.filter((key) => state.has(key) && key > (step[1] ?? '')).slice(0, step[2]);
      outputs.push(keys.map((key) => [key, state.get(key)]));
      if (step[0] === 'pop') state.delete(keys[0]!);
    }
  }
  if (!isDeepStrictEqual(outputs, expected)) return null;
  return typeof program.ending === 'object' && 'thrown' in program.ending ? before : state;
}

/** Returns all states that the orders of a commit can give from any of `states`. */
function afterCommit(states: readonly State[], commit: readonly Played[]): State[] {
  let paths = states.map((state) => ({ state, done: 0n }));
  for (const _ of commit) {
    const next = new Map<string, (typeof paths)[number]>();
    for (const { state: before, done: earlier } of paths) {
      for (const [at, played] of commit.entries()) {
        const done = earlier | (1n << BigInt(at));
        const state = done === earlier ? null : after(before, played);
        if (state !== null) next.set(`${done} ${JSON.stringify(KEYS.map((key) => state.get(key)))}`, { state, done });
      }
    }
    paths = [...next.values()];
  }
  return paths.map(({ state }) => state);
}

/**
 * Returns the faults of the programs, given all stored entries. `isRestored`: a restore has taken
 * back some commits and all holds, so only the serial order and the state are checked.
 */
export function faultsOfPrograms(
  programs: readonly Program[],
  entries: readonly Entry<unknown>[],
  isRestored = false,
): string[] {
  const faults: string[] = [];
  const commits = new Map<number, Played[]>();
  for (const program of programs) {
    const { name, ending, hold } = program;
    const [log, second] = entries.filter(({ key }) => key.startsWith(`log/${name}/`));
    if (second !== undefined) faults.push(`${name} has taken effect twice`);
    if (log !== undefined) {
      commits.set(log.modRevision, [...(commits.get(log.modRevision) ?? []), { program, outputs: log.value }]);
    }
    if (isRestored) continue;
    const acknowledged = typeof ending === 'object' && 'value' in ending ? ending.value : undefined;
    if (ending !== 'unknown' && !isDeepStrictEqual(acknowledged, log?.value)) faults.push(`${name} has another log`);
    const isHeld = entries.some(({ key, lease }) => key === `holds/${name}` && (lease !== null || hold !== '1h'));
    if (isHeld !== (hold === '1h' && log !== undefined)) faults.push(`the hold of ${name} ignores its TTL`);
  }
  const ordered = [...commits].toSorted(([a], [b]) => a - b);
  const history: State[][] = [[new Map()]];
  for (const [revision, commit] of ordered) {
    history.push(afterCommit(history.at(-1)!, commit));
    if (history.at(-1)!.length === 0) return [...faults, `no order explains ${JSON.stringify(commit)} at ${revision}`];
  }
  const stored = new Map(entries.filter(({ key }) => KEYS.includes(key)).map(({ key, value }) => [key, value]));
  if (!history.at(-1)!.some((state) => isDeepStrictEqual(state, stored))) faults.push('the numbers have changed');
  for (const program of isRestored ? [] : programs) {
    const { ending, calledAt, endedAt } = program;
    if (typeof ending !== 'object' || !('thrown' in ending)) continue;
    const isBefore = ({ program: other }: Played): boolean => other.ending !== 'unknown' && other.endedAt < calledAt;
    const first = ordered.findLastIndex(([, commit]) => commit.some(isBefore)) + 1;
    const failed = { program, outputs: ending.thrown };
    const fits = history.slice(first).some((states, at) => {
      const commit = (ordered[first + at]?.[1] ?? []).filter((each) => each.program.calledAt <= endedAt);
      return afterCommit(states, [failed]).length > 0 || afterCommit(states, [...commit, failed]).length > 0;
    });
    if (!fits) faults.push(`no state explains the failure of ${JSON.stringify(program)}`);
  }
  return faults;
}
