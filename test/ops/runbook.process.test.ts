/** Runs commands of docs/operations.md. */
import { spawnSync } from 'node:child_process';
import {
  chownSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';

import { expect, test } from 'vitest';

import { secretsIn } from '../../src/node/platform/secrets.ts';
import { codeIn, readPage, tableRows } from '../docs/pages.ts';
import { testDirectory } from '../support/temporary-directory.ts';

/** Text of a section, up to the next heading. */
function sectionOf(heading: string): string {
  const [, rest = ''] = readPage('docs/operations.md').split(`## ${heading}\n`);
  return rest.split(/^#{2,3} /mu)[0]!;
}

function blocks(section: string): readonly string[] {
  return Array.from(section.matchAll(/```bash\n(.*?)```/gsu), ([, block = '']) => block);
}

function firstBlock(section: string): string {
  return blocks(section)[0] ?? '';
}

function runShell(script: string, input = ''): void {
  const { status, stderr } = spawnSync('bash', ['-c', script], { input, encoding: 'utf8' });
  expect({ status, stderr }).toEqual({ status: 0, stderr: '' });
}

test('two changes of the secret, each with the commands of the runbook', () => {
  const section = sectionOf('Changing the secret');
  const steps = tableRows(section, 3).map(([, command = '']) => codeIn(command)[0]!);
  const file = path.join(testDirectory(), 'secret');
  const secrets = (): readonly string[] => secretsIn(readFileSync(file, 'utf8'));
  /** Runs steps in a new shell. */
  const run = (secret: string, ...commands: readonly string[]): void => {
    runShell([firstBlock(section).replace('/etc/kvorum.secret', file), ...commands].join('\n'), `${secret}\n`);
  };
  const [one, two, three] = ['the first secret', 'the second secret', 'the third secret'] as const;
  writeFileSync(file, `${one}\n`, { mode: 0o600 });
  // The service runs as another user than the operator.
  const owner = process.getuid?.() === 0 ? 1000 : statSync(file).uid;
  chownSync(file, owner, owner === 1000 ? 1000 : statSync(file).gid);

  expect(steps).toHaveLength(3);
  const [add, swap, end] = steps as [string, string, string];
  run(two, add);
  expect(secrets()).toEqual([one, two]);
  run(two, add, swap);
  expect([...new Set(secrets())]).toEqual([two, one]);
  run(two, end);
  expect(secrets()).toEqual([two]);

  run(three, add);
  expect(secrets()).toEqual([two, three]);
  run(three, add, swap, end);
  expect(secrets()).toEqual([three]);
  expect(statSync(file)).toMatchObject({ uid: owner, mode: 0o100600 });
});

test.each(['a directory', 'a link, as with DynamicUser= of systemd'])('the data of %s is moved or deleted', (what) => {
  const section = sectionOf('Emptying a data directory');
  const [, remove = ''] = /^To delete it instead: `(.+)`$/mu.exec(section) ?? [];
  const parent = testDirectory();
  const [data, old] = [path.join(parent, 'kvorum'), path.join(parent, 'kvorum.old')];
  const isLink = what !== 'a directory';
  const real = isLink ? path.join(parent, 'private') : data;
  mkdirSync(real);
  if (isLink) symlinkSync(real, data);
  const fill = (): void => {
    mkdirSync(path.join(real, 'db'));
    for (const name of ['.marker', 'db/000001.ldb']) writeFileSync(path.join(real, name), name);
  };
  const at = (command: string): string => command.replaceAll('/var/lib/kvorum', data);
  fill();
  runShell(at(firstBlock(section)));
  expect([readdirSync(real), readdirSync(old).toSorted()]).toEqual([[], ['.marker', 'db']]);
  fill();
  runShell(at(remove));
  expect([readdirSync(real), lstatSync(data).isSymbolicLink()]).toEqual([[], isLink]);
});
