import { cpSync, mkdirSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import type * as prometheus from 'prom-client';
import { expect, onTestFinished, test } from 'vitest';

import { startNode } from '../../../src/index.ts';
import { resolveRegistry } from '../../../src/node/types/registry.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

test("the metrics appear in the application's registry, whichever copy of prom-client made it", async () => {
  const home = testDirectory();
  const modules = path.join(home, 'node_modules');
  mkdirSync(modules);
  for (const name of ['prom-client', 'tdigest', 'bintrees', '@opentelemetry/api']) {
    cpSync(path.join('node_modules', name), path.join(modules, name), { recursive: true, dereference: true });
  }
  const { Registry } = createRequire(path.join(home, 'index.js'))('prom-client') as typeof prometheus;
  const registry = new Registry();
  const node = await startNode({ dataDir: path.join(home, 'n1'), registry, http: { port: 0 } });
  onTestFinished(async () => await node.close());

  const metrics = await registry.metrics();
  expect(metrics).toMatch(/^kvorum_raft_is_leader\{/m);
  expect(metrics).toMatch(/^kvorum_http_/m);
  const served = await fetch(`${node.url}/metrics`);
  expect(await served.text()).toContain('kvorum_raft_is_leader');
});

test('a value that is no registry is refused', () => {
  for (const registry of ['metrics', {}, { metrics: () => '' }]) {
    expect(() => resolveRegistry(registry)).toThrow('registry must be a Registry of prom-client');
  }
  expect(resolveRegistry(undefined)).not.toBe(resolveRegistry(undefined));
});
