/** Builds programs with etcd's Go client, which Debian's package `golang-etcd-server-dev` has. */
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';

import type { Probed } from '../../support/needs.ts';
import { whyMissing } from './client-process.ts';

/** Folder of Debian's Go libraries. */
const GOPATH = '/usr/share/gocode';
const TIME_LIMIT_MS = 600_000;

/** Need of the commands that build programs with etcd's client for Go. */
export function goClient(): Probed {
  const hasClient = existsSync(join(GOPATH, 'src/go.etcd.io/etcd/clientv3'));
  const obstacle = whyMissing('Go', 'go', 'version') ?? (hasClient ? null : 'golang-etcd-server-dev is not installed');
  return { name: 'go', obstacle };
}

/** Builds `NAME.go` of this folder into `directory`. Returns the path of the program. */
export function buildGoProgram(name: string, directory: string): string {
  const program = join(directory, name);
  execFileSync('go', ['build', '-o', program, join(import.meta.dirname, `${name}.go`)], {
    env: { ...process.env, GOPATH, GO111MODULE: 'off' },
    timeout: TIME_LIMIT_MS,
  });
  return program;
}
