import { expect, test } from 'vitest';
import { isLoopbackHost, isWildcardHost } from '../../src/base/hosts.ts';

test.each([
  ['0.0.0.0', 'wildcard'],
  ['0', 'wildcard'],
  ['::', 'wildcard'],
  ['[::]', 'wildcard'],
  ['0:0:0:0:0:0:0:0', 'wildcard'],
  ['::ffff:0.0.0.0', 'wildcard'],
  ['127.0.0.1', 'loopback'],
  ['127.0.1.1', 'loopback'],
  ['::1', 'loopback'],
  ['[::1]', 'loopback'],
  ['0:0:0:0:0:0:0:1', 'loopback'],
  ['::ffff:127.0.0.1', 'loopback'],
  ['::ffff:7f00:1', 'loopback'],
  ['localhost', 'loopback'],
  ['n1.LOCALHOST', 'loopback'],
  ['10.0.0.1', 'other'],
  ['127.example.com', 'other'],
  ['localhost.example.com', 'other'],
  ['n1', 'other'],
  ['2001:db8::1', 'other'],
  ['2001:db8::', 'other'],
  ['::2', 'other'],
  ['fe80::1', 'other'],
  ['', 'other'],
])('%s is of the kind %s', (host, kind) => {
  expect([isWildcardHost(host), isLoopbackHost(host)]).toEqual([kind === 'wildcard', kind === 'loopback']);
});
