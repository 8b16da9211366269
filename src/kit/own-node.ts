/** Decides whether a service has a node of its own, and starts that node. */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';

import { readVariable } from '../base/user-input.ts';
import { KvorumError } from '../errors.ts';
import type { EmbeddedNode } from '../index.ts';
import type { ServiceOptions } from './service-options.ts';

/** Variables that name the cluster of a service without the option `cluster`. The first wins. */
const VARIABLES = ['KVORUM_ENDPOINTS', 'KVORUM_CELLS'];

/**
 * Returns the option `cluster`, or else the endpoints of the environment. A service that has data
 * in a cluster of its own stays there: its open runs would never end otherwise.
 */
export function clusterOf(service: string, { cluster }: ServiceOptions): ServiceOptions['cluster'] {
  if (cluster !== undefined) return cluster;
  const variable = clusterVariable();
  if (variable === undefined || existsSync(resolve(dataDirOf(service)))) return undefined;
  return readVariable(process.env, variable);
}

/** Warns unless the service is probably meant to be alone: others would do its work again. */
export function warnOfOwnCluster(service: string, options: ServiceOptions): void {
  const variable = clusterVariable();
  if (variable === undefined && !('cluster' in options) && process.env['NODE_ENV'] !== 'production') return;
  const message =
    variable === undefined
      ? `service ${service} has no endpoints in its option \`cluster\`, so it starts a cluster of its own, and shares ` +
        'no work with other processes. Is KVORUM_ENDPOINTS set?'
      : `service ${service} has data in ${dataDirOf(service)}, so it keeps that cluster of its own, and ignores ` +
        `${variable}. To change the cluster, let its runs end, stop it, and remove that directory`;
  process.emitWarning(message, { type: 'KvorumWarning', code: 'KVORUM_OWN_CLUSTER' });
}

/** Warns if a variable has chosen the cluster. The stubs of a test would finish real runs there. */
export function warnOfInheritedCluster(service: string, { cluster }: ServiceOptions): void {
  if (cluster !== undefined || process.env['NODE_ENV'] === 'production') return;
  const message =
    `service ${service} has no option \`cluster\`, so it joins the cluster of ${clusterVariable() ?? 'the environment'} ` +
    'and shares the work there. For a test, unset that variable. Otherwise pass it as `cluster`';
  process.emitWarning(message, { type: 'KvorumWarning', code: 'KVORUM_INHERITED_CLUSTER' });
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
