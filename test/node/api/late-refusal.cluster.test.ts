/** A call may be refused after it has opened something. Its caller never gets that to close it. */
import { expect, onTestFinished, test } from 'vitest';

import { accessOf } from '../../../src/api/access.ts';
import type { DiskCheckSource } from '../../../src/api/disk-check.ts';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import type { SnapshotSource } from '../../../src/api/snapshot.ts';
import { startNode } from '../../../src/index.ts';
import { guardNode } from '../../../src/node/api/access/guarded-node.ts';
import { runAs } from '../../../src/node/platform/caller.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

type Member = KvorumNode & SnapshotSource & DiskCheckSource;

test.for(['snapshot', 'checkDisk', 'watch'] as const)(
  '%s is closed if its token is revoked meanwhile',
  async (call) => {
    const policy = { enforce: true, principals: { root: { roles: ['admin'] } } };
    const node = (await startNode({
      dataDir: testDirectory(),
      secret: 'a secret of sixteen bytes',
    })) as unknown as Member;
    onTestFinished(() => node.close({ drainTimeoutMs: 0 }));
    const access = accessOf(node)!;
    await access.apply(policy);
    const { token } = await access.createToken('root');
    let closed = 0;
    const openThenRevoke = async (): Promise<{ close(): void }> => {
      const opened = await runAs(null, (): Promise<{ close(): void }> => node[call]());
      await runAs(null, () => access.revoke(token));
      return { close: () => (closed++, opened.close()) };
    };
    const guarded = guardNode({ access, [call]: openThenRevoke } as unknown as Member) as Member;
    const refused = runAs(access.authenticate(token), (): Promise<unknown> => guarded[call]());
    await expect(refused).rejects.toMatchObject({ code: 'ERR_FORBIDDEN' });
    expect(closed).toBe(1);
  },
);
