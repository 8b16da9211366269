/**
 * Follows docs/operate/installing-a-cluster.md and docs/operate/credentials.md with real processes.
 */
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { copyFileSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { connect } from 'node:tls';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { kvorum } from '../support/cli.ts';
import { needs, program } from '../support/needs.ts';
import { blocksOf, ProductionSite } from '../suites/operations/production-site.ts';
import { RunningService } from '../suites/operations/running-service.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const PATIENT = { timeout: 60_000, interval: 500 };

// Only Linux has the addresses 127.0.0.2 and so on.
describe('a cluster from kvorum init', { ...needs('linux'), timeout: 300_000 }, () => {
  const directory = suiteDirectory();
  let site: ProductionSite;
  beforeAll(async () => {
    site = await ProductionSite.in(directory);
    await site.start();
  }, 180_000);
  afterAll(() => site.close());

  test('a service writes its keys, and a caller without a token is refused', async () => {
    const env = site.serviceVariables;
    expect(await kvorum(['put', 'orders/1', 'paid'], { env })).toMatchObject({ code: 0 });
    const anonymous = await kvorum(['get', 'orders/1'], { env: { ...env, KVORUM_HTTP_TOKEN_FILE: '' } });
    expect(anonymous.stderr).toContain('ERR_FORBIDDEN');
  });

  test('the secret and the key are for their owner only, and no member warns of its options', () => {
    for (const { name } of site.members) {
      for (const file of ['secret', 'key'])
        expect(statSync(site.fileOf(name, `/etc/kvorum.${file}`)).mode).toBe(0o100600);
      expect(site.member(name).logs()).not.toMatch(/option ignored|other users can read/u);
    }
  });

  test("install.sh refuses another member's folder, and does not start a stopped member", async () => {
    const config = readFileSync(site.fileOf('n2', '/etc/kvorum.json'), 'utf8');
    const output = await site.run('kvorum init');
    const mistaken = output.replace(/\/n2 (root@.*)'sh n2\/install.sh && rm -r n2'/u, "/n1 $1'sh n1/install.sh'");
    await expect(site.install(mistaken, ['n2'])).rejects.toThrow('this folder is for n1');
    expect(readFileSync(site.fileOf('n2', '/etc/kvorum.json'), 'utf8')).toBe(config);
    await site.member('n3').stop();
    await site.install(output, ['n3']);
    expect(site.member('n3').alive).toBe(false);
    await site.member('n3').restart();
  });

  test('install.sh refuses the folder of another cluster with the same names', async () => {
    const installed = (): string[] =>
      ['secret', 'crt', 'json'].map((file) => readFileSync(site.fileOf('n2', `/etc/kvorum.${file}`), 'utf8'));
    const before = installed();
    const output = await site.run('kvorum init n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3 --dir "$PWD-other"');
    await expect(site.install(output, ['n2'])).rejects.toThrow('it is for another cluster');
    expect(installed()).toEqual(before);
  });

  test('Prometheus accepts its files', needs(program('promtool')), () => {
    const config = site.fileOf('prometheus', '/etc/prometheus/prometheus.yml');
    expect(execFileSync('promtool', ['check', 'config', config], { encoding: 'utf8' })).toContain('SUCCESS');
  });

  test('services keep their locks while the token, the secret, the CA and all certificates change', async () => {
    const peerPorts = site.localize('kvorum://10.0.0.1:7201,kvorum://10.0.0.2:7201,kvorum://10.0.0.3:7201');
    const services = [
      new RunningService('https', site.serviceVariables),
      new RunningService('peer', { ...site.serviceVariables, KVORUM_ENDPOINTS: peerPorts }),
    ];
    onTestFinished(async () => void (await Promise.all(services.map((service) => service.close()))));
    const work = (): Promise<unknown> => Promise.all(services.map((service) => service.isUndisturbed()));
    const deploy = async (): Promise<void> => {
      site.deployService();
      // Services read their files once a second.
      await delay(2000);
      await work();
    };
    const step = (heading: string, block = 0): Promise<string> =>
      site.run(blocksOf('operate/credentials.md', heading)[block]!);
    await work();

    await site.install(await step('Changing the secret'));
    copyFileSync(path.join(site.home, 'orders.token'), path.join(site.home, 'former.token'));
    await step('Lost admin access');
    await step('Renewing a token');
    await step('Changing the CA');
    await deploy();
    // This run also signs with the new CA.
    await site.install(await step('Changing the secret', 1));
    const serials = site.members.map(({ name }) => serialIn(site.fileOf(name, '/etc/kvorum.crt')));
    await expect.poll(() => Promise.all(site.urls.slice(0, 3).map(servedSerial)), PATIENT).toEqual(serials);
    await step('Changing the CA', 1);
    await deploy();

    const refused = await site.kvorum('get', 'orders/1', '--http-token-file', 'former.token');
    expect(refused.stderr).toContain('was not made with a secret that this node accepts');
    // Longer than the TTL of the locks, and than a stream outlasts its token.
    await delay(16_000);
    await work();
  });
});

function serialIn(file: string): string {
  return new X509Certificate(readFileSync(file)).serialNumber;
}

/** Asks for the certificate itself, whoever has signed it. */
function servedSerial(url: string): Promise<string> {
  const { hostname: host, port } = new URL(url);
  return new Promise((resolve, reject) => {
    const socket = connect({ host, port: Number(port), rejectUnauthorized: false }, () => {
      resolve(socket.getPeerCertificate().serialNumber);
      socket.destroy();
    }).on('error', reject);
  });
}
