import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import { oldNodeMessage } from '../../src/base/supported-node.ts';

const runtime = (versions: { node?: string; bun?: string; deno?: string }) => ({ versions, execPath: '/usr/bin/node' });

test('an old Node.js is refused with its version and path', () => {
  for (const node of ['18.20.8', '20.20.2', '22.17.1']) {
    const message = `Node 26 or newer is needed; this is v${node} (/usr/bin/node)`;
    expect(oldNodeMessage(runtime({ node }))).toBe(message);
  }
});

test('versions that can run Kvorum, browsers, Bun and Deno are accepted', () => {
  for (const node of ['22.18.0', '22.20.1', '24.0.0', '26.0.0', '100.0.0'])
    expect(oldNodeMessage(runtime({ node }))).toBeNull();
  expect(oldNodeMessage(undefined)).toBeNull();
  expect(oldNodeMessage({})).toBeNull();
  expect(oldNodeMessage(runtime({}))).toBeNull();
  expect(oldNodeMessage(runtime({ node: '20.11.1', deno: '2.0.0' }))).toBeNull();
  expect(oldNodeMessage(runtime({ node: '20.11.1', bun: '1.0.0' }))).toBeNull();
});

test('package.json names the same version', () => {
  const { engines } = JSON.parse(readFileSync('package.json', 'utf8')) as { engines: { node: string } };
  const required = engines.node.replace('>=', '');
  expect(oldNodeMessage(runtime({ node: `${required}.0.0` }))).toBeNull();
  expect(oldNodeMessage(runtime({ node: '20.20.2' }))).toContain(`Node ${required} or newer`);
});
