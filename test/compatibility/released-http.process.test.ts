/** Tests the HTTP client with a node of a release, and the client of a release with this node. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';

import { expect, onTestFinished, test } from 'vitest';

import * as currentClient from '../../src/client/index.ts';
import * as current from '../../src/index.ts';
import { needs } from '../support/needs.ts';
import { freePorts } from '../support/processes/ports.ts';
import { history, LAST_RELEASE, releasedVersion } from '../support/processes/released-version.ts';
import { testDirectory } from '../support/temporary-directory.ts';

/** 0.9.0, the newest release that is not supported. */
const UNSUPPORTED = '5805204';
const NAMES = ['orders/42', 'a~1/b', '/'.repeat(300)];

test(
  'names, errors and streams work with the last release',
  { ...needs(history(LAST_RELEASE.commit)), timeout: 120_000 },
  async () => {
    const release = releasedVersion(LAST_RELEASE.commit);
    onTestFinished(() => release.remove());
    const load = (path: string): Promise<unknown> => import(pathToFileURL(join(release.root, path)).href);
    const old = (await load('src/index.ts')) as typeof current;
    const oldClient = (await load('src/client/index.ts')) as typeof currentClient;
    for (const [{ startNode }, { connect }] of [
      [old, currentClient],
      [current, oldClient],
    ] as const) {
      const [port] = (await freePorts(1)) as [number];
      const node = await startNode({ dataDir: testDirectory(), http: { port } });
      onTestFinished(() => node.close());
      const url = `http://127.0.0.1:${port}`;
      const direct = node.client();
      // Each call has a new client, which does not know the node yet.
      const fresh = (): currentClient.Client => {
        const client = connect(url);
        onTestFinished(() => client.close());
        return client;
      };
      // Either client repeats the put of the other.
      await fresh().put('plain', 'x', { ttl: '1h' });
      const keyed = { ttl: '1h', once: { key: 'k' } };
      expect(await fresh().put('keyed', 'x', keyed)).toEqual(await direct.put('keyed', 'x', keyed));
      for (const name of NAMES) {
        expect([await fresh().counter(name).add(2), await direct.counter(name).get()]).toEqual([2, 2]);
        expect(await fresh().counter(name).get()).toBe(2);
        expect(await fresh().counter(name).delete()).toBe(true);
        const { token } = await fresh().lock(`${name}l`);
        expect((await direct.locks.get(`${name}l`)).holders).toMatchObject([{ token }]);
        await expect(fresh().lock(`${name}l`)).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
        await fresh().election(`${name}e`).campaign({ value: 'me' });
        expect((await fresh().election(`${name}e`).observe().next()).value).toMatchObject({ value: 'me' });
      }
      expect(await fresh().get('missing')).toBeNull();
    }
  },
);

test(
  'client and command refuse a node that reports 0.9.0, and a client of 0.9.0 works at this node',
  { ...needs(history(UNSUPPORTED)), timeout: 120_000 },
  async () => {
    const release = releasedVersion(UNSUPPORTED);
    onTestFinished(() => release.remove());
    const load = (path: string): Promise<unknown> => import(pathToFileURL(join(release.root, path)).href);
    const old = (await load('src/index.ts')) as typeof current;
    await using oldNode = await old.startNode({ dataDir: testDirectory(), http: { port: 0 } });
    await using client = currentClient.connect(oldNode.url!);
    const advice = /runs Kvorum 0\.9\.0, .* upgrade the cluster to 0\.10\.0 first/u;
    await expect(client.cluster()).rejects.toThrow(advice);
    const status = [join(import.meta.dirname, '../../cmd/kvorum.ts'), 'status', '--endpoints', oldNode.url!];
    await expect(promisify(execFile)(process.execPath, status)).rejects.toThrow(advice);

    await using node = await current.startNode({ dataDir: testDirectory(), http: { port: 0 } });
    await using oldClient = ((await load('src/client/index.ts')) as typeof currentClient).connect(node.url!);
    await oldClient.withLock('a/b', () => oldClient.put('a', 'b', { ttl: '1h' }));
    expect((await oldClient.watch({ key: 'a', initial: true }).next()).value).toMatchObject({
      entries: [{ value: 'b' }],
    });
  },
);
