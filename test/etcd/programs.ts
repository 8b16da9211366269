/**
 * `node test/etcd/programs.ts [NAME…]` runs `vault`, `coredns`, `traefik` and `haproxy` from the
 * PATH on three nodes with TLS, all on loopback. Exit code 1: a program does not work.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { Cluster } from '../support/processes/node-cluster.ts';
import { canRun, program } from '../support/needs.ts';
import { Authority } from '../support/authority.ts';
import { removeAfterDeath } from '../support/processes/leftovers.ts';
import { freePorts } from '../support/processes/ports.ts';
import { whyMissing } from './clients/client-process.ts';
import { checkCoreDns } from './programs/coredns.ts';
import { checkHaProxy, checkTraefik } from './programs/proxies.ts';
import { Trial } from './programs/trial.ts';
import { checkVault } from './programs/vault.ts';

interface Program {
  /** Resolves with what it has shown. */
  readonly check: (trial: Trial, program: string) => Promise<string>;
  /** Commands that succeed if all that the check needs is installed. */
  readonly probes: readonly (readonly [string, string])[];
}

const ETCDCTL = ['etcdctl', '--help'] as const;
const PROGRAMS: Readonly<Record<string, Program>> = {
  vault: { check: checkVault, probes: [['vault', 'version']] },
  coredns: { check: checkCoreDns, probes: [['coredns', '-version']] },
  traefik: { check: checkTraefik, probes: [['traefik', 'version'], ETCDCTL] },
  haproxy: { check: checkHaProxy, probes: [['haproxy', '-v'], ETCDCTL] },
};

function isAvailable(name: string): boolean {
  const probed = PROGRAMS[name]!.probes.map(([each, arg]) => ({ name: each, obstacle: whyMissing(each, each, arg) }));
  return canRun(program('openssl'), ...probed);
}

async function run(names: readonly string[], directory: string): Promise<void> {
  const authority = new Authority(directory).trust();
  const { certFile, keyFile } = authority.issue('member');
  const addresses = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const argsOf = (at: number): string[] => ['--https', addresses[at]!, '--tls-cert', certFile, '--tls-key', keyFile];
  const servers = await Cluster.launch({ argsOf });
  const trial = new Trial(servers, authority, addresses, directory);
  for (const name of names) {
    try {
      console.log(`${name}: PASSED: ${await PROGRAMS[name]!.check(trial, name)}`);
      await trial.stopPrograms();
    } catch (error) {
      console.log(`${await trial.stopPrograms()}\n${name}: FAILED: ${(error as Error).message.slice(0, 2000)}`);
      process.exitCode = 1;
    }
  }
  await servers.destroy();
}

const given = process.argv.slice(2);
if (!given.every((name) => Object.hasOwn(PROGRAMS, name))) {
  console.log(`usage: node test/etcd/programs.ts [${Object.keys(PROGRAMS).join('] [')}]`);
  process.exit(2);
}
const names = (given.length > 0 ? given : Object.keys(PROGRAMS)).filter(isAvailable);
if (names.length > 0) {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-programs-'));
  removeAfterDeath(directory);
  await run(names, directory);
  rmSync(directory, { recursive: true, force: true });
}
process.exit();
