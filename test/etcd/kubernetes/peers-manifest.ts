/** Applies the manifest of examples/peers. The real controllers create its pods; none runs. */
import assert from 'node:assert/strict';
import path from 'node:path';

import { until } from '../../../src/lab/until.ts';
import { ClientProcess } from '../clients/client-process.ts';
import type { ControlPlane } from './control-plane.ts';

const MANIFEST = path.join(import.meta.dirname, '../../../examples/peers/kubernetes.yaml');
const WAIT = { timeoutMs: 180_000, pollMs: 200 };

/** `directory` has the kubeconfig of the control plane. */
export async function checkPeersManifest(plane: ControlPlane, bin: string, directory: string): Promise<void> {
  const access = [`--kubeconfig=${directory}/kubeconfig`, `--cache-dir=${directory}/cache`, '--namespace=peers'];
  const kubectl = (...args: readonly string[]): Promise<string> =>
    new ClientProcess([path.join(bin, 'kubectl'), ...access, ...args], WAIT.timeoutMs).output();
  const pods = async () => (await plane.must('GET', '/api/v1/namespaces/peers/pods?labelSelector=app%3Dorders')).items!;
  const labels = { 'pod-security.kubernetes.io/enforce': 'restricted' };
  await plane.must('POST', '/api/v1/namespaces', { metadata: { name: 'peers', labels } });

  await kubectl('apply', '--validate=strict', '--warnings-as-errors', '--filename', MANIFEST);
  await until(async () => (await pods()).length === 5, { what: 'five pods', ...WAIT });

  // A pod that waits for its cluster must be in the DNS name.
  const status = { phase: 'Running', podIP: '10.244.0.7', podIPs: [{ ip: '10.244.0.7' }] };
  await plane.must('PATCH', `/api/v1/namespaces/peers/pods/${(await pods())[0]!.metadata.name}/status`, { status });
  const selection = ['--selector=kubernetes.io/service-name=orders-peers', '--output=jsonpath={..conditions.ready}'];
  const readiness = async () => (await kubectl('get', 'endpointslices', ...selection)) || null;
  assert.equal(await until(readiness, { what: 'the address of the pod', ...WAIT }), 'true');
}
