/** The Compose file, as `docker-compose config` reads it. test/suites/pods runs its containers. */
import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { beforeEach, expect, test } from 'vitest';

import { eachTestNeeds } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { COMPOSE, composeConfig, composeServices } from './compose-services.ts';

beforeEach(
  eachTestNeeds('posix', { name: 'program', obstacle: COMPOSE === null ? 'docker-compose is not installed' : null }),
);

test('three members share a secret, keep their data apart, and listen only on loopback of the host', () => {
  const services = composeServices(testDirectory());
  expect(Object.keys(services)).toEqual(['n1', 'n2', 'n3']);
  const secret = services['n1']!.environment['KVORUM_SECRET'];
  expect(secret).toMatch(/^[\da-f]{64}$/u);
  for (const [at, [name, service]] of Object.entries(services).entries()) {
    expect(service).toMatchObject({
      environment: { KVORUM_NAME: name, KVORUM_SECRET: secret },
      ports: [{ host_ip: '127.0.0.1', published: `${7101 + at}` }],
      volumes: [{ source: name, target: '/data' }],
    });
    expect(existsSync(path.join(service.build.context, service.build.dockerfile))).toBe(true);
  }
});

test('without a secret, the error says what to do', () => {
  const file = path.join(testDirectory(), '.env');
  writeFileSync(file, '');
  expect(() => composeConfig(file)).toThrow(/write the file \.env/u);
});
