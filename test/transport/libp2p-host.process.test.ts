/**
 * Tests the libp2p host in a process of its own. Other addresses than 127.0.0.1 exist only on the
 * loopback interface of a network namespace that the test creates.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { expect, test } from 'vitest';

import { needs, program } from '../support/needs.ts';

const PROGRAM = [process.execPath, join(import.meta.dirname, 'host-process.ts')];
/** Reserved for documentation (RFC 9637). libp2p counts it as public, unlike 2001:db8::/32. */
const PUBLIC_HOST = '3fff::1';
const ADD_PUBLIC_HOST = `ip address add ${PUBLIC_HOST}/128 dev lo nodad`;

/** Arguments of `unshare` that run `command` in a new network namespace, after `setup`. */
function inNamespace(setup: string, command: readonly string[]): string[] {
  return ['--map-root-user', '--net', 'sh', '-c', `ip link set lo up && ${setup} && exec "$@"`, 'sh', ...command];
}

function run([command = '', ...args]: readonly string[]): { address: string; timers: number } {
  return JSON.parse(execFileSync(command, args, { encoding: 'utf8' })) as { address: string; timers: number };
}

const { status } = spawnSync('unshare', inNamespace(ADD_PUBLIC_HOST, ['true']));
const obstacle = status === 0 ? null : '`unshare` and `ip` cannot create a network namespace with IPv6';
const NAMESPACES = needs('linux', program('ip'), { name: 'kernel', obstacle });

test('a host on a public address with port 0 reports the bound port', NAMESPACES, () => {
  const { address } = run([
    'unshare',
    ...inNamespace(ADD_PUBLIC_HOST, [...PROGRAM, `[${PUBLIC_HOST}]:0`, PUBLIC_HOST]),
  ]);
  expect(address).toMatch(/^\[3fff::1\]:[1-9]\d*$/);
});

test('a host on [::]:0 of a machine without IPv6 addresses reports the bound port', NAMESPACES, () => {
  const { address } = run([
    'unshare',
    ...inNamespace('ip -6 address flush dev lo', [...PROGRAM, '[::]:0', '127.0.0.1']),
  ]);
  expect(address).toMatch(/^\[::\]:[1-9]\d*$/);
});

test('a stopped host leaves no timer that delays the end of the process', () => {
  expect(run([...PROGRAM, '127.0.0.1:0', '127.0.0.1']).timers).toBe(0);
});
