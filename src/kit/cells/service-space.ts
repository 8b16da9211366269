/** The size of the shard space of a service shows whether the service runs on cells. */
import type { Client } from '../../client/index.ts';
import { KvorumError } from '../../errors.ts';
import { SHARDS } from '../keys.ts';

export interface ServiceSpace {
  readonly isOnCells: boolean;
  /** Number of running instances. */
  readonly instances: number;
}

/** Resolves with null if the service has never joined the cluster, or was reset. */
export async function spaceOf(client: Client, service: string): Promise<ServiceSpace | null> {
  try {
    const { shards, instances } = await client.shards(service).get();
    return { isOnCells: shards < SHARDS, instances: instances.length };
  } catch (error) {
    if (KvorumError.is(error, 'ERR_NOT_FOUND')) return null;
    throw error;
  }
}

/** Whether the service has used the cluster alone, and has not moved to cells. */
export async function isOnCluster(client: Client, service: string): Promise<boolean> {
  return (await spaceOf(client, service))?.isOnCells === false;
}
