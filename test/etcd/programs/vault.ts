/** Checks two servers of Vault with high availability, whose storage is the TLS ports. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';

import { until } from '../../../src/lab/until.ts';
import { freePorts } from '../../support/processes/ports.ts';
import { send, type Trial } from './trial.ts';

export async function checkVault(trial: Trial, program: string): Promise<string> {
  // Vault replaces its endpoints by these URLs.
  const secureUrls = trial.secureAddresses.map((each) => `https://${each}`);
  const { members } = await send('POST', `${secureUrls[0]}/v3/cluster/member/list`);
  const listed = (members as { clientURLs: string[] }[]).flatMap(({ clientURLs }) => clientURLs);
  assert.deepEqual(listed.toSorted(), secureUrls.toSorted());
  const ports = await freePorts(4);
  const servers = [0, 2].map((at) => {
    const [address, clusterAddress] = [`127.0.0.1:${ports[at]}`, `127.0.0.1:${ports[at + 1]}`];
    const etcd = {
      address: secureUrls.join(','),
      tls_ca_file: trial.authority.certFile,
      ha_enabled: 'true',
    };
    const config = {
      storage: { etcd },
      listener: { tcp: { address, cluster_address: clusterAddress, tls_disable: true } },
      api_addr: `http://${address}`,
      cluster_addr: `https://${clusterAddress}`,
      disable_mlock: true,
    };
    const file = trial.write(`vault-${at}.json`, JSON.stringify(config));
    return { url: `http://${address}/v1`, process: trial.start(program, 'server', `-config=${file}`) };
  });
  const [first, second] = servers as [(typeof servers)[0], (typeof servers)[0]];
  const eventually = <T>(what: string, call: () => Promise<T>) =>
    until(call, { what, pollMs: 500, timeoutMs: 120_000 });
  for (const { url } of servers) await eventually('Vault listens', () => send('GET', `${url}/sys/init`));
  const init = await send('PUT', `${first.url}/sys/init`, { secret_shares: 1, secret_threshold: 1 });
  const [unseal, headers] = [{ key: (init['keys'] as string[])[0] }, { 'x-vault-token': init['root_token'] }];
  await send('PUT', `${first.url}/sys/unseal`, unseal);
  await eventually('the first Vault is active', () => send('GET', `${first.url}/sys/health`));
  await send('PUT', `${second.url}/sys/unseal`, unseal);
  await send('POST', `${first.url}/sys/mounts/secret`, { type: 'kv' }, headers);
  // Vault limits a text in JSON to 1 MiB.
  const large = { a: randomBytes(315_000).toString('hex'), b: randomBytes(315_000).toString('hex') };
  await send('PUT', `${first.url}/secret/large`, large, headers);
  await trial.withoutLeader(() =>
    eventually('Vault writes again', () => send('PUT', `${first.url}/secret/small`, { a: 'b' }, headers)),
  );
  await first.process.stop();
  await eventually('the second Vault is active', () => send('GET', `${second.url}/sys/health`));
  assert.deepEqual((await send('GET', `${second.url}/secret/small`, undefined, headers))['data'], { a: 'b' });
  assert.deepEqual((await send('GET', `${second.url}/secret/large`, undefined, headers))['data'], large);
  return 'the standby has a secret of 1.2 MiB, after kill -9 of the leader and of the active Vault';
}
