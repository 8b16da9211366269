/**
 * Keeps a client with its cluster. A discovered endpoint is an address from a member, and another
 * cluster may listen there on the client's machine or network. So the node is asked for its cluster
 * before any other request, and again after a failure or a pause, when the address may belong to
 * another node.
 */
import type { ClientEnvironment } from '../../base/environment.ts';
import { isEndpointFault, isTransient, withOutcome } from '../../base/retry.ts';
import { KvorumError } from '../../errors.ts';
import type { ClientTransport, ClusterInfo } from './api.ts';
import { forwardingTransport } from './forwarding-transport.ts';

/** A client in use asks for the cluster every 5 s, which counts as a check. */
const VALID_MS = 10_000;
const TIMEOUT_MS = 3000;
/** Pause before an endpoint of another cluster, or of another program, is asked again. */
const REST_MS = 60_000;

export function checkedTransport(
  transport: ClientTransport,
  clusterId: () => string,
  environment: ClientEnvironment,
): ClientTransport {
  const { endpoint } = transport;
  let checkedAt = -Infinity;
  let checking: Promise<void> | null = null;

  const take = (cluster: ClusterInfo): void => {
    const ours = clusterId();
    // A node that has not joined yet may belong to the right cluster soon.
    if (cluster.clusterId === '')
      throw new KvorumError('ERR_UNAVAILABLE', `${endpoint} has not joined its cluster yet`);
    if (cluster.clusterId !== ours) {
      throw unusable(`${endpoint} belongs to cluster ${cluster.clusterId}, and this client to ${ours}`);
    }
    checkedAt = environment.now();
  };
  const check = async (): Promise<void> => {
    const controller = new AbortController();
    const cancel = environment.after(TIMEOUT_MS, () => controller.abort(new Error('the check took too long')));
    try {
      take(await transport.cluster({ timeoutMs: TIMEOUT_MS, signal: controller.signal, once: null }));
    } catch (error) {
      // The call that waits for this check was not sent.
      if (KvorumError.is(error) && isTransient(error)) throw withOutcome(error, 'none');
      throw unusable(`${endpoint} does not say which cluster it belongs to: ${String(error)}`, error);
    } finally {
      cancel();
      checking = null;
    }
  };

  return forwardingTransport({
    endpoint,
    close: () => transport.close(),
    servedBy: () => transport.servedBy,
    call: async (name, forward) => {
      if (name !== 'cluster' && environment.now() - checkedAt >= VALID_MS) await (checking ??= check());
      try {
        const answer = await forward(transport);
        if (name === 'cluster') take(answer as ClusterInfo);
        return answer;
      } catch (error) {
        if (KvorumError.is(error) && isEndpointFault(error)) checkedAt = -Infinity;
        throw error;
      }
    },
  });
}

function unusable(message: string, cause?: unknown): KvorumError {
  return new KvorumError('ERR_UNAVAILABLE', message, { cause, details: { retryAfterMs: REST_MS } });
}
