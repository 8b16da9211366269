/** Scheduled backups of a real node into a folder. */
import { createHash, randomUUID } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { startNode } from '../../../src/index.ts';
import { inProcess } from '../../support/in-process-cli.ts';
import { until } from '../../../src/lab/until.ts';
import { testDirectory } from '../../support/temporary-directory.ts';

test('a folder that cannot be used is reported, and later only own backups and parts are deleted', async () => {
  const directory = testDirectory();
  const to = path.join(directory, 'backups');
  writeFileSync(to, 'a file in place of the folder');
  const backup = { to, every: '1s', keep: 1 };
  const node = await startNode({ dataDir: path.join(directory, 'n1'), http: { port: 0 }, backup });
  onTestFinished(() => node.close());
  await node.put('a', '1');
  const isReported = async (): Promise<boolean> =>
    (await (await fetch(`${node.url}/metrics`)).text()).includes('kvorum_backup_failed{reason="refused"} 1');
  await until(isReported, { what: 'the failure' });

  const name = (end: string, id = node.clusterId): string => `000001-20991231T000000Z-${id}${end}`;
  const others = [
    name('-manual.kvorum'),
    name('.kvorum.bak'),
    name('.kvorum', '7'),
    name('.kvorum.part', '7'),
    'a.part',
  ];
  const own = [name('.kvorum'), name('.kvorum.sha256'), name('.kvorum.part'), name(`.kvorum.${randomUUID()}.part`)];
  rmSync(to);
  mkdirSync(to);
  for (const file of [...others, ...own]) writeFileSync(path.join(to, file), '');
  await until(() => !readdirSync(to).some((file) => own.includes(file)), { what: 'the end of the older files' });
  const { stdout } = await inProcess(['doctor', '--endpoints', node.url!]);
  expect(stdout).toMatch(/^warn +backup +n1: the backups are on the disk of the data/mu);
  await node.close();

  const files = readdirSync(to);
  expect(files).toEqual(expect.arrayContaining(others));
  const checksum = files.findLast((file) => file.endsWith('.sha256'))!;
  const [sha256, stored = ''] = readFileSync(path.join(to, checksum), 'utf8').split(/\s+/u);
  expect(
    createHash('sha256')
      .update(readFileSync(path.join(to, stored)))
      .digest('hex'),
  ).toBe(sha256);
  if (process.platform !== 'win32') expect(statSync(path.join(to, stored)).mode & 0o777).toBe(0o600);
});
