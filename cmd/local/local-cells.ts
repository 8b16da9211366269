/** Makes the clusters of `kvorum local --cells` a set of cells. */

/** Time for each call. The nodes are ready, but the machine may be busy with their start. */
const TIMEOUT = '30s';

/** Changes nothing after the first time. `signal` ends the calls. */
export async function initLocalCells(endpoints: readonly (readonly string[])[], signal: AbortSignal): Promise<void> {
  const { connect } = await import('../../src/client/index.ts');
  const { initCells } = await import('../../src/client/cells/init-cells.ts');
  const { promise: stopped, resolve } = Promise.withResolvers<unknown>();
  signal.addEventListener('abort', resolve, { once: true });
  if (signal.aborted) return;
  const clients = endpoints.map((urls) => connect(urls, { timeout: TIMEOUT }));
  try {
    await Promise.race([initCells(clients, { endpoints }), stopped]);
  } finally {
    await Promise.all(clients.map((client) => client.close()));
  }
}
