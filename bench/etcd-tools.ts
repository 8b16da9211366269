/**
 * Provides the programs for a comparison with etcd: its server, and the load programs in Go. A
 * function that cannot provide its program throws the reason, with the remedy.
 */
import { spawnSync } from 'node:child_process';
import { accessSync, constants, existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { etcdVersion } from './machine.ts';

export type LoadProgram = 'kv' | 'bulk' | 'failover' | 'lock' | 'lone' | 'shape' | 'steady';

export interface EtcdTools {
  readonly server: string;
  /** Folder of the load programs. */
  readonly programs: string;
}

export interface EtcdSources {
  /** Programs that may be etcd 3.5, in the order of preference. */
  readonly candidates: readonly string[];
  /** Script that installs the last candidate. */
  readonly installer: string;
}

type Say = (text: string) => void;

const ROOT = join(import.meta.dirname, '..');
const CACHE = join(ROOT, 'node_modules', '.cache');
const ETCD_SOURCES: EtcdSources = {
  candidates: ['etcd', join(CACHE, 'etcd', 'etcd')],
  installer: join(ROOT, 'test', 'etcd', 'install-reference.sh'),
};
/** Folder of Debian's Go libraries. */
const GOPATH = '/usr/share/gocode';
const GO_PACKAGES = 'on Debian 12, run `apt-get install golang-go golang-etcd-server-dev`';
/** Time for a download or a build. The first build also compiles gRPC, which takes a minute. */
const TIME_LIMIT_MS = 600_000;

/** Returns etcd 3.5 from the PATH or the cache. Fetches it into the cache if neither has it. */
export function provideEtcd(say: Say, { candidates, installer }: EtcdSources = ETCD_SOURCES): string {
  const find = (): string | undefined => candidates.find((program) => etcdVersion(program)?.startsWith('3.5.'));
  const installed = find();
  if (installed !== undefined) return installed;
  say('fetching etcd 3.5 from Debian');
  const failure = failureOf(installer, []);
  const fetched = find();
  if (fetched !== undefined) return fetched;
  throw new Error(
    `etcd 3.5 was not found, and cannot be fetched (${failure ?? 'Debian has another version'}): put it on the PATH`,
  );
}

/** Returns the folder of the load programs: `given` if it has them, or else a build of them. */
export function provideLoadPrograms(names: readonly LoadProgram[], given: string | undefined, say: Say): string {
  if (given !== undefined) {
    const missing = names.find((name) => !isProgram(join(given, name)));
    if (missing === undefined) return given;
    throw new Error(
      `no load program ${join(given, missing)}: without --load-program and KVORUM_ETCD_LOAD, it is built`,
    );
  }
  if (failureOf('go', ['version']) !== null) throw new Error(`the load programs need Go: ${GO_PACKAGES}`);
  const client = join(GOPATH, 'src', 'go.etcd.io', 'etcd', 'clientv3');
  if (!existsSync(client)) throw new Error(`the load programs need etcd's Go client in ${client}: ${GO_PACKAGES}`);
  const folder = join(CACHE, 'etcd-load');
  say(`building the load programs: ${names.join(', ')}`);
  for (const name of names) {
    // Go leaves a program alone if its sources have not changed.
    const source = join(import.meta.dirname, 'etcd-load', name, 'main.go');
    const failure = failureOf('go', ['build', '-o', join(folder, name), source], { GOPATH, GO111MODULE: 'off' });
    if (failure !== null) throw new Error(`${source} cannot be built: ${failure}`);
  }
  return folder;
}

/** Runs a command. Returns why it has failed, null if it has succeeded. */
function failureOf(command: string, args: readonly string[], variables: NodeJS.ProcessEnv = {}): string | null {
  const env = { ...process.env, ...variables };
  const { error, status, signal, stderr } = spawnSync(command, args, { env, encoding: 'utf8', timeout: TIME_LIMIT_MS });
  if (error !== undefined) return error.message;
  return status === 0 ? null : stderr.trim().slice(-2000) || `${command} ended with ${status ?? signal}`;
}

/** Folders are executable too, and the folder of the sources has the same name. */
function isProgram(file: string): boolean {
  try {
    accessSync(file, constants.X_OK);
    return statSync(file).isFile();
  } catch {
    return false;
  }
}
