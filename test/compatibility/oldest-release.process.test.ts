/** Nodes and `kvorum://` clients meet those of a release that is too old (ADR 0107). */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

import { expect, onTestFinished, test } from 'vitest';

import * as currentClient from '../../src/client/index.ts';
import * as currentNode from '../../src/index.ts';
import { until } from '../../src/lab/until.ts';
import { needs } from '../support/needs.ts';
import { freePorts } from '../support/processes/ports.ts';
import { history, releasedVersion } from '../support/processes/released-version.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const TOO_OLD = '5805204';
const OPTIONS = { ...needs(history(TOO_OLD)), timeout: 120_000 };
const ADVICE =
  /runs Kvorum 0\.9\.0, but .* to 0\.10\.0 first, or stop them all and start the new version on their data/u;
const secret = 'the secret of both releases';

const current = { ...currentNode, ...currentClient };

async function loadOld(): Promise<typeof current> {
  const release = releasedVersion(TOO_OLD);
  onTestFinished(() => release.remove());
  const load = (path: string) => import(pathToFileURL(join(release.root, path)).href) as Promise<object>;
  return { ...(await load('src/index.ts')), ...(await load('src/client/index.ts')) } as typeof current;
}

test('a joining member, an agent and a client are told how to upgrade, whichever side is old', OPTIONS, async () => {
  const old = await loadOld();
  const refusal = { code: 'ERR_WRONG_PROTOCOL', message: expect.stringMatching(ADVICE) as string };
  for (const [host, guest] of [
    [current, old],
    [old, current],
  ] as const) {
    const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
    const node = await host.startNode({ name: 'n1', dataDir: testDirectory(), secret, listen });
    onTestFinished(() => node.close());
    for (const role of ['voter', 'agent'] as const) {
      const options = { name: 'n2', dataDir: testDirectory(), secret, listen: '127.0.0.1:0', join: [listen], role };
      await expect(guest.startNode(options)).rejects.toMatchObject(refusal);
    }
    const client = guest.connect(`kvorum://${listen}`, { secret });
    onTestFinished(() => client.close());
    await expect(client.get('key')).rejects.toMatchObject(refusal);
  }
});

test('a rolling upgrade is refused, and the stopped cluster starts on its data', OPTIONS, async () => {
  const old = await loadOld();
  const names = ['n1', 'n2', 'n3'];
  const ports = await freePorts(names.length);
  const initialCluster = Object.fromEntries(names.map((name, at) => [name, `127.0.0.1:${ports[at]}`]));
  const directory = testDirectory();
  const advised = new Set<string>();
  const start = async ({ startNode }: typeof current, name: string): Promise<currentNode.EmbeddedNode> => {
    const warn = (_fields: object, message?: string): void => void (ADVICE.test(message ?? '') && advised.add(name));
    const logger = { debug() {}, info() {}, warn, error: warn };
    const listen = initialCluster[name]!;
    const node = await startNode({ name, dataDir: join(directory, name), secret, listen, initialCluster, logger });
    onTestFinished(() => node.close());
    return node;
  };
  const [first, ...others] = await Promise.all(names.map((name) => start(old, name)));
  await first!.client().put('key', 'kept');

  await first!.close();
  const upgraded = start(current, 'n1');
  await until(() => advised.size === names.length, { what: 'all members log the way to upgrade' });

  await Promise.all(others.map((node) => node.close()));
  await Promise.all([start(current, 'n2'), start(current, 'n3')]);
  const client = (await upgraded).client();
  expect(await client.get('key')).toMatchObject({ value: 'kept' });
  await client.put('key', 'written');
});
