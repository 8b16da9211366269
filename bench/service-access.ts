/** How the service of the cases `flows` and `events` reaches its cluster or its cells. */
import { connectCells } from '../src/client/index.ts';
import type { ServiceOptions } from '../src/kit/index.ts';

export interface ServiceAccess {
  readonly endpoints: readonly string[];
  /** Endpoints of each cell. Null: the service uses the cluster at `endpoints`. */
  readonly cells: readonly (readonly string[])[] | null;
  /** Secret of the cluster, for `kvorum://`. */
  readonly secret: string;
}

export async function clusterOptions({
  endpoints,
  cells,
  secret,
}: ServiceAccess): Promise<Pick<ServiceOptions, 'cluster' | 'connect'>> {
  return cells === null
    ? { cluster: endpoints, connect: { secret } }
    : { cluster: await connectCells(cells, { secret }) };
}
