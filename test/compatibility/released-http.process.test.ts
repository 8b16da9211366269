/** Tests the HTTP client with a node of a release, and the client of a release with this node. */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

import { expect, onTestFinished, test } from 'vitest';

import * as currentClient from '../../src/client/index.ts';
import * as current from '../../src/index.ts';
import { needs } from '../support/needs.ts';
import { freePorts } from '../support/processes/ports.ts';
import { history, LAST_RELEASE, releasedVersion } from '../support/processes/released-version.ts';
import { testDirectory } from '../support/temporary-directory.ts';

/** Its nodes know neither `nameEncoding` nor lent leases, so the client takes its fallbacks. */
const WITH_FALLBACKS = '4ff985d';
/** A node without `nameEncoding` must refuse each with `~1`, and not take it for another name. */
const NAMES = ['orders/42', 'a~1/b', '/'.repeat(300)];

test.for([LAST_RELEASE.commit, WITH_FALLBACKS])(
  'names, errors and streams work with %s',
  { ...needs(history(WITH_FALLBACKS)), timeout: 120_000 },
  async (commit) => {
    const release = releasedVersion(commit);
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
      // Either client repeats the put of the other, whether or not the node lends a lease.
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
