/** Says what a run that has passed consisted of. */
import type { RunResult } from '../run/result.ts';

export interface Extent extends Pick<RunResult, 'ok' | 'loadMs' | 'faults' | 'nemeses' | 'workloads'> {
  readonly nodes: number;
  /** Faults that the user has asked for by name, and not by a group or a default. */
  readonly named: readonly string[];
  /** Checks in addition to those of the histories. */
  readonly checks: readonly string[];
}

export function headline({ ok, loadMs, faults, nemeses, workloads, nodes, named }: Extent): string {
  const kinds = new Set(faults.map(({ nemesis }) => nemesis)).size;
  const under = `${counted(faults.length, 'fault')}${kinds > 1 ? ` of ${kinds} kinds` : ''}`;
  const where = `${counted(nodes, 'node')} in ${Math.ceil(loadMs / 1000)} s`;
  const checked = workloads.every(({ model }) => model === 'none') ? '' : ', and their history is linearizable';
  const missed = nemeses.filter(({ name, injected }) => injected === 0 && named.includes(name)).map(({ name }) => name);
  const skipped = missed.length === 0 ? '' : ` Skipped: ${missed.join(', ')}.`;
  return `All checks passed: ${ok} operations succeeded under ${under} on ${where}${checked}.${skipped}`;
}

/** The lines below the headline, which name the injected faults and the checks. */
export function coverage({ faults, workloads, checks }: Extent): string[] {
  const names = faults.map(({ nemesis }) => nemesis).sort();
  const kinds = [...new Set(names)].map((name) => {
    const count = names.lastIndexOf(name) - names.indexOf(name) + 1;
    return count > 1 ? `${name} ×${count}` : name;
  });
  const models = [...new Set(workloads.map(({ model }) => model))].filter((model) => model !== 'none');
  const histories = `histories against the ${models.length === 1 ? 'model' : 'models'} ${models.join(', ')}`;
  return [
    `Faults: ${kinds.join(', ') || 'none'}.`,
    `Checks: ${[...(models.length === 0 ? [] : [histories]), ...checks].join('; ')}.`,
  ];
}

function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}
