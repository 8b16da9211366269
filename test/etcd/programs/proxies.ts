/** Checks Traefik and HAProxy before the TLS ports, with the settings of docs/reference/etcd.md. */
import assert from 'node:assert/strict';

import { until } from '../../../src/lab/until.ts';
import { freePorts } from '../../support/processes/ports.ts';
import { ClientProcess } from '../clients/client-process.ts';
import { send, type Trial } from './trial.ts';

export async function checkTraefik(trial: Trial, program: string): Promise<string> {
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const { certFile, keyFile } = trial.authority.issue('proxy');
  const loadBalancer = {
    servers: trial.secureAddresses.map((each) => ({ url: `https://${each}` })),
    serversTransport: 'kvorum',
    healthCheck: { path: '/readyz', interval: '2s' },
  };
  const http = {
    routers: { kvorum: { rule: 'PathPrefix(`/`)', service: 'kvorum', tls: {} } },
    services: { kvorum: { loadBalancer } },
    serversTransports: { kvorum: { rootCAs: [trial.authority.certFile] } },
  };
  const tls = { stores: { default: { defaultCertificate: { certFile, keyFile } } } };
  trial.start(
    program,
    '--global.checkNewVersion=false',
    '--global.sendAnonymousUsage=false',
    `--entryPoints.etcd.address=${address}`,
    '--entryPoints.etcd.transport.respondingTimeouts.readTimeout=0',
    `--providers.file.filename=${trial.write('traefik.yml', JSON.stringify({ http, tls }))}`,
  );
  // Traefik 3.7 leaves the streams of a killed server open, also those of a real etcd.
  return await checkProxy(trial, address, false);
}

export async function checkHaProxy(trial: Trial, program: string): Promise<string> {
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const { certificate, key } = trial.authority.issue('proxy');
  const config = `
defaults
  mode http
  timeout connect 5s
  timeout client 1h
  timeout server 1h
listen kvorum
  bind ${address} ssl crt ${trial.write('proxy.pem', certificate + key)} alpn h2,http/1.1
  option httpchk GET /readyz
  default-server ssl ca-file ${trial.authority.certFile} alpn h2,http/1.1 check
${trial.secureAddresses.map((each, at) => `  server n${at + 1} ${each}`).join('\n')}
`;
  trial.start(program, '-db', '-f', trial.write('haproxy.cfg', config));
  return await checkProxy(trial, address, true);
}

async function checkProxy(trial: Trial, address: string, endsDeadStreams: boolean): Promise<string> {
  const url = `https://${address}`;
  const etcdctl = ['etcdctl', `--endpoints=${url}`, `--cacert=${trial.authority.certFile}`];
  const run = (...args: string[]): Promise<string> => new ClientProcess([...etcdctl, ...args]).output();
  await until(() => send('GET', `${url}/health`), { what: 'the proxy passes a health check', pollMs: 200 });
  const key = `through-${new URL(url).port}`;
  const [, revision] = /"revision":(\d+)/u.exec(await run('put', key, 'first', '-w', 'json'))!;
  // The proxy gives each member one of the watches.
  const watches = trial.secureAddresses.map(() => trial.start(...etcdctl, 'watch', key, `--rev=${revision}`));
  for (const watch of watches) await watch.prints(/first/u);
  assert.equal(await run('get', key, '--print-value-only'), 'first\n');
  assert.equal(await run('lock', `${key}-lock`, 'echo', 'mine'), 'mine\n');
  assert.equal((await send('POST', `${url}/v3/kv/range`, { key: btoa(key) }))['count'], '1');
  assert.equal(await (await fetch(`${url}/v1/kv/${key}`)).text(), 'first');
  await trial.withoutLeader(async () => {
    await until(() => run('put', key, 'second'), { what: 'a write through the proxy', pollMs: 500 });
    if (endsDeadStreams) for (const watch of watches) await watch.prints(/second/u);
    else await until(() => watches.some(({ stdout }) => stdout.includes('second')), { what: 'a watch goes on' });
    await trial.start(...etcdctl, 'watch', key, `--rev=${revision}`).prints(/second/u);
  });
  const lasting = endsDeadStreams ? 'all watches' : 'the watches at other members';
  return `gRPC, JSON, the HTTP API and health checks; ${lasting} go on after kill -9 of the leader`;
}
