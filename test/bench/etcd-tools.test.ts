import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { provideEtcd, provideLoadPrograms } from '../../bench/etcd-tools.ts';
import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';

let folder: string;
beforeEach(() => {
  folder = testDirectory();
});

const say = (): void => undefined;

function script(name: string, command: string): string {
  const file = join(folder, name);
  writeFileSync(file, `#!/bin/sh\n${command}\n`, { mode: 0o755 });
  return file;
}

const etcd = (version: string): string => script(`etcd-${version}`, `echo 'etcd Version: ${version}'`);

describe('the etcd of a benchmark', needs('posix'), () => {
  it('is the first candidate of version 3.5, without a download', () => {
    const candidates = [join(folder, 'missing'), etcd('3.4.23'), etcd('3.5.16'), etcd('3.5.30')];
    const installer = script('install', `touch '${folder}/fetched'`);
    expect(provideEtcd(say, { candidates, installer })).toBe(candidates[2]);
    expect(existsSync(join(folder, 'fetched'))).toBe(false);
  });

  it('is fetched if no candidate has version 3.5', () => {
    const cached = join(folder, 'cached');
    const installer = script('install', `cp '${etcd('3.5.30')}' '${cached}'`);
    expect(provideEtcd(say, { candidates: [etcd('3.4.23'), cached], installer })).toBe(cached);
  });

  it('is missing with the reason of the installer', () => {
    const installer = script('install', 'echo apt-get is missing >&2; exit 1');
    expect(() => provideEtcd(say, { candidates: [], installer })).toThrow('(apt-get is missing): put it on the PATH');
  });
});

describe('the load programs of a benchmark', () => {
  it('come from a given folder, if it has all that the case needs', () => {
    script('kv', '');
    expect(provideLoadPrograms(['kv'], folder, say)).toBe(folder);
    expect(() => provideLoadPrograms(['kv', 'lock'], folder, say)).toThrow(`no load program ${join(folder, 'lock')}`);
  });

  it('without Go name the packages to install', () => {
    vi.stubEnv('PATH', folder);
    expect(() => provideLoadPrograms(['shape'], undefined, say)).toThrow(/need Go.*golang-go golang-etcd-server-dev/u);
  });
});
