/**
 * The container image without a container engine: a folder with the files that the Dockerfile
 * copies, in which a node starts by `chroot` as the user of the image.
 */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { needs } from '../support/needs.ts';
import { freePorts } from '../support/processes/ports.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { until } from '../../src/lab/until.ts';

const CHECKOUT = path.join(import.meta.dirname, '../..');
const DOCKERFILE = fs.readFileSync(path.join(CHECKOUT, 'ops/container/Dockerfile'), 'utf8');

/** Returns the arguments of the last instruction with this name. */
function instruction(name: string): string {
  return DOCKERFILE.match(new RegExp(`^${name} (.*)$`, 'gm'))!
    .at(-1)!
    .slice(name.length + 1);
}

/** Copies Node, the C libraries and the files of the product. */
function unpackImage(root: string): void {
  const libraries = execFileSync('ldd', [process.execPath], { encoding: 'utf8' }).match(/\/\S+(?= \()/g) ?? [];
  for (const file of libraries) {
    fs.mkdirSync(path.join(root, path.dirname(file)), { recursive: true });
    fs.copyFileSync(fs.realpathSync(file), path.join(root, file));
  }
  fs.mkdirSync(path.join(root, 'usr/local/bin'), { recursive: true });
  fs.copyFileSync(process.execPath, path.join(root, 'usr/local/bin/node'));

  const product = path.join(root, 'opt/kvorum');
  execFileSync(process.execPath, [path.join(CHECKOUT, 'scripts/bundle-command.ts'), path.join(product, 'dist/cmd')]);
  fs.copyFileSync(path.join(CHECKOUT, 'package.json'), path.join(product, 'package.json'));
  const [, ops = ''] = /^COPY --from=build \/kvorum\/ops (\S+)$/mu.exec(DOCKERFILE)!;
  fs.cpSync(path.join(CHECKOUT, 'ops'), path.join(root, ops), { recursive: true });
  const lock = JSON.parse(fs.readFileSync(path.join(CHECKOUT, 'package-lock.json'), 'utf8')) as {
    readonly packages: Readonly<Record<string, { readonly dev?: boolean; readonly devOptional?: boolean }>>;
  };
  for (const [folder, { dev, devOptional }] of Object.entries(lock.packages)) {
    const source = path.join(CHECKOUT, folder);
    // Packages of other platforms are in the lock file only.
    if (folder === '' || dev === true || devOptional === true || !fs.existsSync(source)) continue;
    fs.cpSync(source, path.join(product, folder), { recursive: true });
  }
  fs.mkdirSync(path.join(root, 'data'), { mode: 0o700 });
  fs.chownSync(path.join(root, 'data'), 1000, 1000);
}

test(
  'the image runs a node as another user than root, stops in order, and runs init',
  needs('linux', 'root'),
  async () => {
    const root = testDirectory();
    // Other users than root must get to the files.
    fs.chmodSync(root, 0o755);
    unpackImage(root);

    const [httpPort] = await freePorts(1);
    const environment = Object.fromEntries(
      [...DOCKERFILE.matchAll(/^ENV (.*)$/gmu)]
        .flatMap(([, pairs]) => pairs!.split(' '))
        .map((pair) => pair.split('=') as [string, string]),
    );
    const [, command] = /ln -s (\S+)/.exec(DOCKERFILE)!;
    const child = spawn(
      'chroot',
      [`--userspec=${instruction('USER')}`, root, '/usr/local/bin/node', command!, ...JSON.parse(instruction('CMD'))],
      {
        env: { PATH: '/usr/sbin:/usr/bin', ...environment, KVORUM_HTTP: `127.0.0.1:${httpPort}` },
        stdio: ['ignore', 'ignore', 'pipe'],
      },
    );
    onTestFinished(() => void child.kill('SIGKILL'));
    let log = '';
    child.stderr.on('data', (chunk: Buffer) => (log += chunk.toString()));
    const ended = once(child, 'exit');

    await until(
      () =>
        fetch(`http://127.0.0.1:${httpPort}/readyz`).then(
          ({ ok }) => ok,
          () => false,
        ),
      {
        what: 'a node that is ready',
        explain: () => log,
      },
    );
    expect(fs.statSync(path.join(root, 'data/kvorum.json')).uid).toBe(1000);
    child.kill('SIGTERM');
    expect(await ended).toEqual([0, null]);

    const init = ['/usr/local/bin/node', command!, 'init', 'n1=127.0.0.1', '--dir', '/data/cluster'];
    const env = { PATH: '/usr/sbin:/usr/bin', ...environment };
    execFileSync('chroot', [`--userspec=${instruction('USER')}`, root, ...init], { env });
    expect(fs.readdirSync(path.join(root, 'data/cluster/n1'))).toContain('install.sh');
  },
);
