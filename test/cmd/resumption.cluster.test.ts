/** A resumption with real data directories and ports. The simulator has all other cases. */
import { readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import type { NodeAccess } from '../../src/api/access.ts';
import { startNode, type EmbeddedNode, type NodeOptions } from '../../src/index.ts';
import { parseAccessToken } from '../../src/transport/handshake/access-token.ts';
import { freePorts } from '../support/processes/ports.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { inProcess } from '../support/in-process-cli.ts';

const secret = 'a secret of this test, 32 letters';
const accessOf = (node: EmbeddedNode): NodeAccess => (node as unknown as { access: NodeAccess }).access;

test('after a start that is aborted, the next one resumes with its locks', { timeout: 120_000 }, async () => {
  const directory = testDirectory();
  const [to, secretFile] = [path.join(directory, 'backups'), path.join(directory, 'secret')];
  const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
  let disks = 0;
  const start = async (options: NodeOptions): Promise<EmbeddedNode> => {
    const dataDir = path.join(directory, `disk${disks++}`);
    const node = await startNode({ dataDir, listen, secret, voters: 3, ephemeral: true, ...options });
    onTestFinished(() => node.close());
    return node;
  };
  const first = await start({ name: 'first', initialCluster: { first: listen }, backup: { to } });
  await first.locks.acquire('payouts', { ttlMs: 600_000 });
  await accessOf(first).apply({ enforce: false, principals: { root: { roles: ['admin'] } } });
  await first.close();

  const resuming = { join: [listen], backup: { to, resume: true } };
  const stop = new AbortController();
  let ports = 0;
  // The peer port opens again when the backup is claimed.
  const info = (_: object, message: string): void => {
    if (message === 'listening for peers' && ++ports === 2) stop.abort();
  };
  const logger = { debug() {}, info, warn() {}, error() {} };
  await expect(start({ ...resuming, logger, signal: stop.signal })).rejects.toThrow('aborted');
  expect(readdirSync(to).filter((name) => /withdrawn|final/u.test(name))).toHaveLength(2);

  const node = await start({ ...resuming, http: { port: 0 } });
  await expect(node.locks.acquire('payouts', { ttlMs: 5000 })).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
  expect(node.cluster()).toMatchObject({ lineId: first.clusterId, isRestored: true });

  // A token that is made with the secret names the line too, so it survives all resumptions.
  writeFileSync(secretFile, secret, { mode: 0o600 });
  const made = await inProcess(['access', 'token', 'root', '--secret-file', secretFile, '--endpoints', node.url!], {});
  expect(made.code, made.stderr).toBe(0);
  expect(parseAccessToken(made.stdout.trim())?.claims).toMatchObject({ clusterId: first.clusterId });
  // Without a node to ask, the operator gives that id as --cluster.
  const status = await inProcess(['status', '-o', 'json', '--endpoints', node.url!], {});
  expect(JSON.parse(status.stdout)).toMatchObject({ lineId: first.clusterId });
});
