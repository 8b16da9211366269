/** Tests the requests of writes with a key, and commands without a reachable node. */
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';

import { kvorum } from '../support/cli.ts';
import { FakeNode, json, problem } from './fake-node.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 40_000 });

/** Port 1 of loopback: nothing listens there. */
const NOBODY = 'http://127.0.0.1:1';

let node: FakeNode;
beforeEach(async () => {
  node = await FakeNode.start();
});
afterEach(async () => {
  await node.close();
});

async function run(args: readonly string[], stdin?: string): Promise<Ended> {
  return await inProcess([...args, '--endpoints', node.url], {}, [], stdin);
}

describe('--once', () => {
  test('put and del carry the key, and put its lease', async () => {
    const { id } = await node.kv.leases.grant();
    expect((await run(['put', 'a', '1', '--once', 'order 7', '--lease', id])).code).toBe(0);
    expect((await run(['del', 'a', '--once', 'order 8'])).code).toBe(0);
    expect((await run(['put', 'a', '1'])).code).toBe(0);
    expect(node.seen.map(({ headers }) => headers['idempotency-key'])).toEqual(['order 7', 'order 8', undefined]);
    expect(node.seen[0]?.query.get('lease')).toBe(id);
  });

  test('with it a write that broke off is sent to the next node; without it, it is not', async () => {
    const other = await FakeNode.start();
    try {
      node.failure = (_, response) => {
        response.destroy();
        return true;
      };
      const both = `${node.url},${other.url}`;
      const with_ = await inProcess(['put', 'a', '1', '--once', 'k', '--endpoints', both]);
      expect([with_.code, with_.stdout]).toEqual([0, 'revision 2 (created)\n']);
      expect(other.seen.map(({ headers }) => headers['idempotency-key'])).toEqual(['k']);
      const without = await inProcess(['put', 'a', '1', '--endpoints', both, '-o', 'json']);
      expect([without.code, JSON.parse(without.stderr)]).toEqual([5, expect.objectContaining({ outcome: 'unknown' })]);
      expect(other.seen).toHaveLength(1);
    } finally {
      await other.close();
    }
  });

  test('when no node answers afterwards, the outcome is unknown: the one that broke off may have done it', async () => {
    node.failure = (_, response) => {
      response.destroy();
      return true;
    };
    for (const endpoints of [`${node.url},${NOBODY}`, `${NOBODY},${node.url}`]) {
      const { code, stderr } = await inProcess([
        'put',
        'a',
        '1',
        '--once',
        'k',
        '-o',
        'json',
        '--endpoints',
        endpoints,
      ]);
      expect([code, JSON.parse(stderr)]).toEqual([5, expect.objectContaining({ outcome: 'unknown' })]);
    }
  });

  test('commands that always carry one make up a new one each time', async () => {
    node.failure = (_, response) => {
      json(response, 200, { name: 'n', value: 1 });
      return true;
    };
    for (const more of [[], [], ['--once', 'mine']]) {
      expect((await run(['counter', 'n', '--add', '1', ...more])).code).toBe(0);
    }
    const keys = node.seen.map(({ headers }) => headers['idempotency-key']);
    expect(keys[2]).toBe('mine');
    expect(new Set(keys).size).toBe(3);
    expect(node.seen.map(({ path, body }) => [path, body.toString()])).toEqual(
      keys.map(() => ['/v1/counters/n/add', '{"delta":1}']),
    );
  });
});

describe('exit codes of a node’s errors', () => {
  test.each([
    ['ERR_LEASE_NOT_FOUND', 410, 3],
    ['ERR_LOCK_HELD', 409, 4],
    ['ERR_IDEMPOTENCY_MISMATCH', 422, 2],
    ['ERR_SESSION_EXPIRED', 410, 5],
    ['ERR_COMPACTED', 410, 1],
    ['ERR_QUOTA', 507, 1],
  ])('%s', async (code, status, exitCode) => {
    node.failure = (_, response) => {
      problem(response, status, code);
      return true;
    };
    expect((await run(['txn', '-'], '{}')).code).toBe(exitCode);
  });
});

test('names are one segment of the path', async () => {
  await run(['lock', '--inspect', 'orders/42 ü?#']);
  await run(['elect', '--inspect', 'a/b']);
  await run(['counter', '-o', 'json', 'a%2Fb']);
  expect(node.seen.map(({ path }) => path)).toEqual([
    '/v1/locks/orders~142%20%C3%BC%3F%23',
    '/v1/elections/a~1b',
    '/v1/counters/a%252Fb',
  ]);
});

describe('kvorum service', () => {
  test.each([
    [['register', 'a'], /--address is missing/],
    [['register', 'a', '--address', 'h:1', '--check-tcp', '--check-http', '/x'], /not both/],
    [['register', 'a', '--address', 'h:1', '--weight', '0'], /weight/],
    [['register', 'a', '--address', 'h:1', '--metadata', '[1]'], /metadata must be an object/],
    [['register', '..', '--address', 'h:1'], /cannot stand in a path/],
    [['list', '--passing'], /needs the NAME/],
  ])('what cannot be meant is exit code 2, and nothing is sent: %j', async (args, message) => {
    const { code, stderr } = await run(['service', ...args]);
    expect([code, stderr]).toEqual([2, expect.stringMatching(message)]);
    expect(node.seen).toEqual([]);
  });

  test('list: pages are joined, and an empty list is exit code 3', async () => {
    node.failure = ({ path, query }, response) => {
      const first = query.get('after') === null;
      const name = first ? 'a' : 'b';
      if (path === '/v1/services') {
        json(response, 200, { services: [{ name, instances: 2, passing: 1 }], next: first ? 'a' : null });
      } else json(response, 200, { name, revision: 7, instances: [] });
      return true;
    };
    expect((await run(['service', 'list'])).stdout).toBe(
      'NAME  INSTANCES  PASSING\na     2          1\nb     2          1\n',
    );
    expect(await run(['service', 'list', 'x', '-o', 'json'])).toMatchObject({ code: 3 });
  });
});

test('names of services and instances are segments of the path, too', async () => {
  await run(['service', 'list', 'a/b']);
  await run(['service', 'deregister', 'a/b', 'c/d']);
  expect(node.seen.map(({ path }) => path)).toEqual(['/v1/services/a~1b', '/v1/services/a~1b/c~1d']);
});

test.each([[[]], [['42', '--event', 'refunded']]])('dropped events have a key or a name: %j', async (args) => {
  const { code, stderr } = await run(['kit', 'drop', 'billing', 'orders', ...args]);
  expect([code, stderr]).toEqual([2, expect.stringContaining('give either KEY or --event')]);
});

test.each([[[]], [['42', '--dead']]])('replayed events have a key or are all dead ones: %j', async (args) => {
  const { code, stderr } = await run(['kit', 'replay', 'billing', 'orders', ...args]);
  expect([code, stderr]).toEqual([2, expect.stringContaining('give either KEY or --dead')]);
});

test('a topic that does not exist cannot be transferred', async () => {
  const { code, stdout } = await run(['kit', 'transfer', 'orders', 'shop']);
  expect([code, stdout]).toEqual([3, 'there is no such topic\n']);
});

test('a command ends when it is done, however long its timeout is', async () => {
  // The run waits for a message. The key of its shard does not matter here.
  await node.kv.put('kit/s/orders/f/3/checkout/42/', '{"run":"r","at":0}');
  await node.kv.put('kit/s/orders/f/3/checkout/42/s/wait/packed/1', '{"type":"message","due":86400000}');
  const { code, stdout, stderr } = await kvorum(['kit', 'runs', 'orders', '--timeout', '60s', '--endpoints', node.url]);
  expect([code, stderr]).toEqual([0, 'kvorum: warning: no instance of the service is running, so its runs wait\n']);
  expect(stdout).toMatch(/^checkout +42 +waiting +wait for packed +- +\d+d +1970-01-02T00:00:00.000Z +-$/mu);
});

test('kit export prints the journals of runs, and kit continue refuses what it cannot decide', async () => {
  const kit = (...args: string[]): ReturnType<typeof run> => run(['kit', ...args]);
  await node.kv.put('kit/s/shop/f/3/checkout/42/', '{"run":"r","input":7}');
  const { code, stdout } = await kit('export', 'shop');
  expect([code, JSON.parse(stdout)]).toMatchObject([
    0,
    { service: 'shop', runs: [{ id: '42', record: { input: 7 } }] },
  ]);
  const decide = async (...flags: string[]): Promise<unknown> =>
    (await kit('continue', 'shop', 'checkout', '43', ...flags)).code;
  expect([await decide(), await decide('--step', 'pay'), await decide('--step', 'pay=charge')]).toEqual([2, 2, 3]);
});

describe('no node answers: exit code 5, in time', () => {
  test.each([
    [['watch', 'a']],
    [['txn', '-']],
    [['compact', '1']],
    [['lock', 'a', '--', 'true']],
    [['lock', 'a', '--wait', 'forever', '--', 'true']],
    [['lock', '--list']],
    [['sem', 'a', '--permits', '2', '--', 'true']],
    [['elect', 'a', '--', 'true']],
    [['elect', 'a', '--observe']],
    [['barrier', 'a', '--parties', '2', '--wait', '0']],
    [['counter', 'a', '--add', '1']],
    [['lease', 'grant']],
    [['lease', 'keep', '1']],
    [['service', 'register', 'a', '--address', 'h:1', '--', 'true']],
    [['service', 'list']],
    [['service', 'watch', 'a']],
    [['service', 'deregister', 'a', 'b']],
  ])('%j', async (args) => {
    const { code, stdout, stderr } = await kvorum(args, {
      stdin: '{}',
      env: { KVORUM_TIMEOUT: '300ms', KVORUM_ENDPOINTS: NOBODY },
    });
    expect([code, stdout, stderr]).toEqual([5, '', expect.stringMatching(/^kvorum: ERR_[A-Z_]+: .+\n$/)]);
  });
});
