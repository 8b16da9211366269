/** How the service of the cases `flows` and `events` reaches its cluster or its cells. */
import type { ServiceOptions } from '../src/kit/index.ts';

export interface ServiceAccess {
  readonly endpoints: readonly string[];
  /** Endpoints of each cell. Null: the service uses the cluster at `endpoints`. */
  readonly cells: readonly (readonly string[])[] | null;
  /** Secret of the cluster, for `kvorum://`. */
  readonly secret: string;
}

export function clusterOptions(access: ServiceAccess): Pick<ServiceOptions, 'cluster' | 'connect'> {
  return { cluster: access.cells ?? access.endpoints, connect: { secret: access.secret } };
}
