/** Follows "Renewals" of docs/production.md, while two service processes hold a lock each. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import { expect, onTestFinished, test } from 'vitest';

import { cleanEnvironment } from '../cmd/cli.ts';
import { needs, program } from '../support/needs.ts';
import { blocksOf, ProductionSite } from '../suites/operations/production-site.ts';
import { newSecret, replaceFile } from '../suites/operations/site.ts';

const PATIENT = { timeout: 60_000, interval: 500 };

/** For each line of its input, it writes under its lock, and waits for the event of that write. */
const SERVICE = `
import { createInterface } from 'node:readline';
import { connect, put, token } from '${new URL('../../src/client/index.ts', import.meta.url).href}';
const name = process.argv[1];
const client = connect(undefined, { timeout: '60s' });
const lock = await client.lock(name, { ttl: '15s' });
const watch = client.watch({ prefix: name });
await watch.ready();
for await (const line of createInterface(process.stdin)) {
  await client.txn({ if: [token(name).is(lock.token)], then: [put(name, line)] });
  const { events } = (await watch.next()).value;
  console.log(events[0].value, lock.signal.aborted ? 'lost' : 'held');
}`;

function startService(name: string, variables: Record<string, string>): (line: string) => Promise<unknown> {
  const args = ['--input-type=module', '-e', SERVICE, name];
  const child = spawn(process.execPath, args, { env: cleanEnvironment(variables), stdio: ['pipe', 'pipe', 'inherit'] });
  const closed = once(child, 'close');
  onTestFinished(async () => void (child.kill('SIGKILL'), await closed));
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  return async (line) => {
    child.stdin.write(`${line}\n`);
    return (await lines.next()).value;
  };
}

test(
  'services keep their locks while the token, the secret, the authority and all certificates change',
  { ...needs('posix', program('openssl')), timeout: 300_000 },
  async () => {
    const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-renewals-'));
    const site = await ProductionSite.in(directory);
    onTestFinished(async () => {
      await site.close();
      rmSync(directory, { recursive: true, force: true });
    });
    await site.start();
    const names = ['n1', 'n2', 'n3'];
    const home = (file: string): string => path.join(site.home, file);
    const peerPorts = site.localize('kvorum://10.0.0.1:7201,kvorum://10.0.0.2:7201,kvorum://10.0.0.3:7201');
    const services = [
      startService('orders/https', site.serviceVariables),
      startService('orders/peer', { ...site.serviceVariables, KVORUM_ENDPOINTS: peerPorts }),
    ];
    const work = async (step: string): Promise<void> => {
      expect(await Promise.all(services.map((ask) => ask(step)))).toEqual([`${step} held`, `${step} held`]);
    };
    const deploy = async (): Promise<void> => {
      site.deployService();
      // Services read their files once a second.
      await delay(2000);
    };
    await work('start');

    const [old, next] = [readFileSync(home('kvorum.secret'), 'utf8').trim(), newSecret()];
    const writeSecrets = (...secrets: readonly string[]): void => {
      const text = ['# kvorum secrets', ...secrets, ''].join('\n');
      for (const name of names) replaceFile(site.fileOf(name, '/etc/kvorum.secret'), text);
    };
    writeSecrets(old, next);
    await work('both secrets');
    writeSecrets(next, old);
    replaceFile(home('kvorum.secret'), next);
    copyFileSync(home('orders.token'), home('former.token'));
    for (const commands of blocksOf('A new token').toReversed()) await site.run(commands);
    const [newAuthority, withoutOldAuthority] = blocksOf('A new authority');
    await site.run(newAuthority!);
    await deploy();
    await work('new token');
    writeSecrets(next);

    await site.run(blocksOf('Certificates')[0]!);
    for (const name of names) await site.runOn(name, blocksOf('New certificates')[0]!);
    const logOf = (name: string) => () => readFileSync(site.fileOf(name, '/var/log/journal'), 'utf8');
    for (const name of names) await expect.poll(logOf(name), PATIENT).toContain('TLS certificate replaced');
    await site.run(withoutOldAuthority!);
    await deploy();
    await work('new authority');

    const refused = await site.kvorum('get', 'orders/1', '--http-token-file', 'former.token');
    expect(refused.stderr).toContain('was not made with a secret that this node accepts');
    // Longer than the TTL of the locks, and than a stream outlasts its token.
    await delay(16_000);
    await work('end');
  },
);
