/** Runs the preflight checks of kubeadm against an external store. */
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';

import type { StoreAccess } from './control-plane.ts';

const run = promisify(execFile);
const API_VERSION = 'kubeadm.k8s.io/v1beta4';

/**
 * Returns kubeadm's complaints about the store. Those about this machine do not count, which is no
 * node of Kubernetes. kubeadm changes nothing, pulls no image, and finds no program of the system.
 */
export async function preflightComplaints(bin: string, directory: string, store: StoreAccess): Promise<string[]> {
  const kubeadm = path.join(bin, 'kubeadm');
  const env = { PATH: bin, KUBEADM_INIT_DRYRUN_DIR: directory };
  // Without a version, kubeadm would ask the internet for the newest one.
  const kubernetesVersion = (await run(kubeadm, ['version', '--output=short'], { env })).stdout.trim();
  const { urls: endpoints, authority, client } = store;
  const external = { endpoints, caFile: authority.certFile, certFile: client.certFile, keyFile: client.keyFile };
  const nodeRegistration = { name: 'localhost', criSocket: `unix://${directory}/none.sock`, imagePullPolicy: 'Never' };
  const documents = [
    { kind: 'InitConfiguration', localAPIEndpoint: { advertiseAddress: '192.0.2.1' }, nodeRegistration },
    { kind: 'ClusterConfiguration', kubernetesVersion, etcd: { external } },
  ];
  const config = path.join(directory, 'kubeadm.yaml');
  writeFileSync(config, documents.map((each) => JSON.stringify({ apiVersion: API_VERSION, ...each })).join('\n---\n'));
  const flags = ['--dry-run', '--ignore-preflight-errors=all', `--config=${config}`];
  const { stdout, stderr } = await run(kubeadm, ['init', 'phase', 'preflight', ...flags], { env, timeout: 300_000 });
  return (stdout + stderr).match(/\[WARNING ExternalEtcd.*/gu) ?? [];
}
