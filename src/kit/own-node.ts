/** Decides whether a service has a node of its own, and starts that node. */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';

import { readVariable } from '../base/user-input.ts';
import { KvorumError } from '../errors.ts';
import type { EmbeddedNode } from '../index.ts';
import type { ServiceOptions } from './service-options.ts';

/** Variables that name the cluster of a service without the option `cluster`. The first wins. */
const VARIABLES = ['KVORUM_ENDPOINTS', 'KVORUM_CELLS'];

/** Value of the option `cluster` for a node in the process of the service. */
export const OWN_CLUSTER = 'own';

/**
 * Returns the option `cluster`, or else the one cluster that a variable or the service's data
 * directory names. Undefined if neither or both exist: see `unknownCluster`.
 */
export function clusterOf(service: string, { cluster }: ServiceOptions): ServiceOptions['cluster'] {
  if (cluster !== undefined) return cluster;
  const variable = clusterVariable();
  const hasData = existsSync(resolve(dataDirOf(service)));
  if (variable === undefined) return hasData ? OWN_CLUSTER : undefined;
  return hasData ? undefined : readVariable(process.env, variable);
}

/** Error of a service for which `clusterOf` has found no cluster. A guess could repeat its runs. */
export function unknownCluster(service: string): KvorumError {
  const variable = clusterVariable();
  const message =
    variable === undefined
      ? `service ${service} has no cluster: set KVORUM_ENDPOINTS, or pass the endpoints as the option \`cluster\`. ` +
        "If this is the only process of the service, for example in a test, pass cluster: 'own'"
      : `service ${service} has a cluster of its own in ${dataDirOf(service)}, but ${variable} names another one. ` +
        `To keep its data, pass cluster: 'own'. To change the cluster, let its runs end there, and remove that directory`;
  return new KvorumError('ERR_CONFIG', message, { details: { option: 'cluster' } });
}

/** Rejects with ERR_DATA_DIR_IN_USE if another instance of the service runs in this directory. */
export async function startOwnNode(service: string): Promise<EmbeddedNode> {
  const { startNode } = await import('../index.ts');
  const dataDir = dataDirOf(service);
  try {
    return await startNode({ dataDir });
  } catch (error) {
    if (!KvorumError.is(error, 'ERR_DATA_DIR_IN_USE')) throw error;
    const { pid } = error.details;
    throw new KvorumError(
      error.code,
      `service ${service} already runs in ${typeof pid === 'number' ? `process ${pid}` : 'another process'}, with a ` +
        `node of its own in ${dataDir}. Several instances need a shared cluster: start \`kvorum local\`, and name ` +
        `it in each instance: service(${JSON.stringify(service)}, { cluster: "http://127.0.0.1:7101" })`,
      { cause: error, details: error.details },
    );
  }
}

function clusterVariable(): string | undefined {
  return VARIABLES.find((name) => readVariable(process.env, name) !== undefined);
}

function dataDirOf(service: string): string {
  return `.kvorum/${encodeURIComponent(service)}`;
}
