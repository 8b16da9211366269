/** The client and the console of the last release read this node's streams, also through nginx. */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';

import { expect, onTestFinished, test } from 'vitest';

import type * as client from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';
import { needs } from '../support/needs.ts';
import { NGINX, Nginx } from '../support/processes/nginx.ts';
import { freePorts } from '../support/processes/ports.ts';
import { history, LAST_RELEASE, releasedVersion } from '../support/processes/released-version.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const VALUE = 'Grüße\u2028';

interface Console {
  readonly Connection: new (
    home: string,
    token: null,
  ) => {
    follow(path: string, onEvent: (event: { readonly data: string }) => void, signal: AbortSignal): Promise<void>;
  };
}

test.for(['none', '1.0', '1.1'])(
  'streams go on after a restart of the node (HTTP version of a proxy: %s)',
  { ...needs('posix', NGINX, history(LAST_RELEASE.commit)), timeout: 120_000 },
  async (version) => {
    const release = releasedVersion(LAST_RELEASE.commit, 'console');
    onTestFinished(() => release.remove());
    const load = (path: string): Promise<unknown> => import(pathToFileURL(join(release.root, path)).href);
    const { connect, KvorumError } = (await load('src/client/index.ts')) as typeof client;
    const { Connection } = (await load('console/net/connection.ts')) as Console;
    const options = { dataDir: testDirectory(), http: { port: (await freePorts(1))[0]! } };
    let node = await startNode(options);
    onTestFinished(() => node.close());
    let url = node.url!;
    if (version !== 'none') {
      const nginx = await Nginx.start(testDirectory(), url);
      onTestFinished(() => nginx.stop());
      await nginx.restart(`proxy_http_version ${version}; proxy_pass ${url}/`);
      ({ url } = nginx);
    }
    const old = connect(url);
    onTestFinished(() => old.close());
    const from = (await node.put('start', '')).revision + 1;
    const [watch, leaders] = [old.watch({ prefix: 'keys/', from }), old.election('relay').observe()];
    const shown: unknown[] = [];
    const page = new AbortController();
    const onEvent = ({ data }: { readonly data: string }): void =>
      void shown.push(...((JSON.parse(data) as { readonly events?: unknown[] }).events ?? []));
    const connection = new Connection(url, null);
    // A node that is still starting refuses the stream. The console then opens it again.
    const follow = (): Promise<void> =>
      connection.follow(`/v1/watch?prefix=keys/&from=${from}`, onEvent, page.signal).catch((error: unknown) => {
        if (!KvorumError.is(error, 'ERR_NO_LEADER')) throw error;
        shown.length = 0;
        return sleep(100).then(follow);
      });
    const followed = follow();
    onTestFinished(() => (page.abort(), followed));
    expect((await leaders.next()).value).toMatchObject({ value: null });

    const events = ['keys/1', 'keys/2'].map((key) => ({ key, value: VALUE }));
    for (const [at, event] of events.entries()) {
      if (at > 0) node = await node.close().then(() => startNode(options));
      await node.put(event.key, VALUE);
      expect((await watch.next()).value).toMatchObject({ events: [event] });
      await expect.poll(() => shown).toMatchObject(events.slice(0, at + 1));
    }
    await node.elections.campaign('relay', { value: VALUE });
    let observed: unknown = null;
    for await (const { value } of leaders) {
      observed = value;
      if (value !== null) break;
    }
    expect(observed).toBe(VALUE);
  },
);
