/**
 * Tests ENOSPC on a real file system, followed by free space. After a failed write the node
 * acknowledges nothing and stops. After a restart with free space all acknowledged data is there.
 * The file system is a small tmpfs in a mount namespace, which requires Linux and the right to
 * create one.
 */
import { spawnSync } from 'node:child_process';
import path from 'node:path';
import { expect, test } from 'vitest';

import { needs } from '../support/needs.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { until } from '../../src/lab/until.ts';

const NAMESPACE = ['unshare', '--user', '--map-root-user', '--mount'] as const;
const { status } = spawnSync(NAMESPACE[0], [...NAMESPACE.slice(1), 'mount', '-t', 'tmpfs', 'tmpfs', '/mnt']);
const obstacle = status === 0 ? null : 'this system lets nobody mount a tmpfs in a namespace of their own';

/**
 * Runs the node (`$@`) on a nearly full tmpfs. When it has ended, frees space and runs it again
 * with the same data.
 */
const TWICE = `
set -e
disk="$1"; shift
mkdir -p "$disk"
mount -t tmpfs -o size=48m tmpfs "$disk"
head -c 25165824 /dev/zero > "$disk/ballast"
code=0
"$@" || code=$?
echo "first run ended with $code" >&2
rm "$disk/ballast"
exec "$@"
`;

test(
  'a full disk stops the node, and all acknowledged data is there once there is free space',
  needs({ name: 'kernel', obstacle }),
  async () => {
    const cluster = await Cluster.prepare({
      nodes: 1,
      wrap: (_, directory) => [...NAMESPACE, 'sh', '-c', TWICE, 'sh', path.join(directory, 'disk')],
    });
    const node = cluster.node('n1');
    await node.restart(['--data-dir', path.join(cluster.directory, 'disk', 'n1')]);
    const value = 'x'.repeat(64 * 1024);
    const acknowledged: string[] = [];
    let refusal: number | string = '';
    for (let index = 0; index < 2000 && refusal === ''; index++) {
      try {
        const answer = await node.api.put(`key ${index}`, value);
        if (answer.status === 200) acknowledged.push(`key ${index}`);
        else refusal = answer.status;
      } catch (error) {
        refusal = (error as NodeJS.ErrnoException).code ?? String(error);
      }
    }
    expect(acknowledged.length).toBeGreaterThan(50);
    expect(refusal).not.toBe('');
    await until(() => node.logs().includes('first run ended with 1'), {
      what: 'the node stops with 1',
    });
    expect(node.logs()).toMatch(/^kvorum: ERR_STORE_POISONED: /m);

    await until(async () => await node.api.ready(), { what: 'the node serves again' });
    for (const key of acknowledged) {
      const answer = await node.api.get(key);
      expect([key, answer.status, answer.body.length]).toEqual([key, 200, value.length]);
    }
    expect((await node.api.put('after', 'x')).status).toBe(200);
  },
);
