/** Chooses the clusters that a round of `npm run bench -- hosts` measures. */
import { HOST_CASE_NAMES, HOST_CASES, isService, SYSTEMS, type HostCaseName, type System } from './host-cases.ts';

export interface Selection {
  readonly case?: readonly string[];
  readonly system?: readonly string[];
  readonly vs?: 'etcd';
}

/** Measurement on one cluster. */
export interface Run {
  readonly name: HostCaseName;
  readonly systems: readonly System[];
}

/** Both services share a cluster, which saves time. Throws if nothing is selected. */
export function planRuns(selection: Selection): Run[] {
  const names = checked('case', selection.case ?? HOST_CASE_NAMES, HOST_CASE_NAMES);
  const systems = checked('system', selection.system ?? SYSTEMS.filter((system) => system !== 'etcd'), SYSTEMS);
  const runs = names.flatMap((name) => {
    const chosen = HOST_CASES[name].systems.filter((system) => systems.includes(system) || system === selection.vs);
    const groups = [
      ...chosen.filter((system) => !isService(system)).map((system) => [system]),
      chosen.filter(isService),
    ];
    return groups.filter((group) => group.length > 0).map((group) => ({ name, systems: group }));
  });
  if (runs.length === 0) throw new Error(`${names.join(', ')}: not measured on ${systems.join(', ')}; see --help`);
  return runs;
}

function checked<Name extends string>(what: string, given: readonly string[], known: readonly Name[]): Name[] {
  const unknown = given.find((name) => !known.includes(name as Name));
  if (unknown !== undefined) throw new Error(`there is no ${what} "${unknown}": use ${known.join(', ')}`);
  return [...new Set(given as readonly Name[])];
}
