/** Starts the node of a service that has no option `cluster`. */
import { KvorumError } from '../errors.ts';
import type { EmbeddedNode } from '../index.ts';

/** Rejects with ERR_DATA_DIR_IN_USE if another instance of the service runs in this directory. */
export async function startOwnNode(service: string): Promise<EmbeddedNode> {
  const { startNode } = await import('../index.ts');
  const dataDir = `.kvorum/${encodeURIComponent(service)}`;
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
