/** Checks CoreDNS with one zone on the plain ports, and one on the TLS ports. */
import assert from 'node:assert/strict';
import { Resolver } from 'node:dns/promises';

import { until } from '../../../src/lab/until.ts';
import { freePorts } from '../../support/processes/ports.ts';
import { send, type Trial } from './trial.ts';

/** Each call has a new deadline in its headers, so these replace a header table several times. */
const QUERIES = 1000;
const ZONES = ['plain', 'secure'];

export async function checkCoreDns(trial: Trial, program: string): Promise<string> {
  const { urls } = trial.servers;
  const [port] = await freePorts(1);
  const secureUrls = trial.secureAddresses.map((address) => `https://${address}`);
  const settings = [`endpoint ${urls.join(' ')}`, `endpoint ${secureUrls.join(' ')}\ntls ${trial.authority.certFile}`];
  const blocks = ZONES.map(
    (zone, at) => `${zone}.test:${port} {\nbind 127.0.0.1\nerrors\netcd {\n${settings[at]}\n}\n}\n`,
  );
  trial.start(program, '-conf', trial.write('Corefile', blocks.join('')));
  const resolver = new Resolver({ timeout: 10_000, tries: 1 });
  resolver.setServers([`127.0.0.1:${port}`]);
  const resolves = (zone: string) => until(() => resolver.resolve4(`www.${zone}.test`), { what: `${zone}.test` });
  for (const zone of ZONES) {
    const record = { key: btoa(`/skydns/test/${zone}/www`), value: btoa('{"host":"127.0.0.7"}') };
    await send('POST', `${urls[0]}/v3/kv/put`, record);
    await resolves(zone);
    for (let count = 0; count < QUERIES; count++) {
      assert.deepEqual(await resolver.resolve4(`www.${zone}.test`), ['127.0.0.7']);
    }
  }
  await trial.withoutLeader(() => Promise.all(ZONES.map(resolves)));
  return `${QUERIES} queries each with and without TLS; answers after kill -9 of the leader`;
}
