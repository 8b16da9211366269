/** Finds the runs with an id in all services and flows, whether they have finished or not. */
import { ServiceKeys, shardOf } from '../../src/kit/browser-tools.ts';
import { decodeText } from './address.ts';
import { MOST_SERVICES } from './flow-problems.ts';
import { SERVICES_QUERY, servicesOf } from './run-records.ts';
import type { ListKeys } from './types.ts';

export interface FoundRun {
  readonly service: string;
  readonly flow: string;
  readonly id: string;
}

/** Limits the requests for one service. */
const MOST_FLOWS = 50;
/** No id is longer, and the cluster refuses a key that is far longer. */
const MOST_CHARACTERS = 256;

/** `text`: a whole id. White space around a pasted id does not matter. */
export async function findRuns(list: ListKeys, text: string): Promise<readonly FoundRun[]> {
  const ids = [...new Set([text, text.trim()])].filter(
    (id) => id !== '' && id.length <= MOST_CHARACTERS && id.isWellFormed(),
  );
  if (ids.length === 0) return [];
  const services = servicesOf(await list(SERVICES_QUERY)).slice(0, MOST_SERVICES);
  return (await Promise.all(services.flatMap((service) => ids.map((id) => runsWith(list, service, id))))).flat();
}

/** The id determines the shard, whose folders are the flows that have runs in it. */
async function runsWith(list: ListKeys, service: string, id: string): Promise<readonly FoundRun[]> {
  const keys = new ServiceKeys(service);
  const flowsWith = async (prefix: string, keyOf: (flow: string) => string): Promise<string[]> => {
    const { folders = [] } = await list({ prefix, delimiter: '/', keysOnly: 'true', limit: MOST_FLOWS });
    const found = folders.map(async (folder) => {
      const flow = decodeText(folder.prefix.slice(prefix.length, -1));
      const { count } = await list({ start: keyOf(flow), end: `${keyOf(flow)}\0`, countOnly: 'true' });
      return count === 0 ? [] : [flow];
    });
    return (await Promise.all(found)).flat();
  };
  // In this order, since a run may finish meanwhile.
  const open = await flowsWith(`${keys.allRuns}${shardOf(id)}/`, (flow) => keys.run(flow, id));
  const finished = await flowsWith(keys.results(shardOf(id)), (flow) => keys.finished(flow, id));
  return [...new Set([...open, ...finished])].map((flow) => ({ service, flow, id }));
}
