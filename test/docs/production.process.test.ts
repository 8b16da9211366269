/** Follows docs/production.md with real processes. */
import { execFileSync } from 'node:child_process';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { kvorum } from '../cmd/cli.ts';
import { needs, program } from '../support/needs.ts';
import { ProductionSite } from '../suites/operations/production-site.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

describe('the production page', { ...needs('posix', program('openssl')), timeout: 120_000 }, () => {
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

  test('Prometheus accepts its files', needs(program('promtool')), () => {
    const config = site.fileOf('prometheus', '/etc/prometheus/prometheus.yml');
    expect(execFileSync('promtool', ['check', 'config', config], { encoding: 'utf8' })).toContain('SUCCESS');
  });
});
