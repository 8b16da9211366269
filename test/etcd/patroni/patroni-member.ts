/**
 * PatroniMember runs one Patroni with its PostgreSQL server, on free ports of loopback and in a
 * temporary directory. Their parent is a shell. When the standard input of the shell ends, because
 * this process closes it or is dead, the shell kills both and removes the directory.
 */
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { chownSync, closeSync, mkdtempSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { findPostgres, findProgram } from '../../support/installed.ts';
import { unprivilegedUser } from '../../support/processes/postgres.ts';

const STATUS_TIMEOUT_MS = 5000;

/**
 * $1: Patroni's program, $2: directory. Each line of input is `start` or `kill`. PostgreSQL leaves
 * the process group, so `crash` finds it by its pid file. The file also names the shared memory,
 * which a killed server cannot remove.
 */
const RUN = `
crash() {
  [ -n "$patroni" ] && kill -KILL $patroni
  patroni=
  server=$(sed -n '1s/^-//; 1p' data/postmaster.pid) && kill -STOP $server || return
  kill -KILL $(cat /proc/$server/task/$server/children) $server
  ipcrm -m $(awk 'NR == 7 { print $2 }' data/postmaster.pid)
  rm data/postmaster.pid
}
while read -r command; do
  case $command in
    start) "$1" patroni.yml </dev/null & patroni=$! ;;
    kill) crash 2>/dev/null ;;
  esac
done
crash 2>/dev/null
trap '' TERM
kill -TERM 0
wait
for try in 1 2 3 4 5; do rm -rf "$2" && break; sleep 0.5; done
`;

const program = findProgram('patroni');
const programs = findPostgres();

/** Reason why Patroni cannot run here; null if it can. */
export const whyNoPatroni =
  program === null || programs === null ? `${program === null ? 'Patroni' : 'PostgreSQL'} is not installed` : null;

export interface MemberSpec {
  readonly name: string;
  readonly postgresPort: number;
  /** Port of Patroni's REST API. */
  readonly apiPort: number;
  /** HOST:PORT of the HTTP API of each Kvorum node. */
  readonly hosts: readonly string[];
  /** Further fields of the section `etcd3`. */
  readonly login: object;
  readonly logFile: string;
}

export class PatroniMember {
  readonly name: string;
  readonly postgresPort: number;
  readonly #spec: MemberSpec;
  readonly #shell: ChildProcess;
  readonly #exited: Promise<unknown>;

  constructor(spec: MemberSpec) {
    if (program === null || programs === null) throw new Error(whyNoPatroni ?? '');
    this.name = spec.name;
    this.postgresPort = spec.postgresPort;
    this.#spec = spec;
    const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-patroni-'));
    const user = unprivilegedUser();
    const file = path.join(directory, 'patroni.yml');
    // JSON is valid YAML.
    writeFileSync(file, JSON.stringify(configurationOf(spec, directory, programs), null, 2));
    if (user !== null) for (const owned of [directory, file]) chownSync(owned, user.uid, user.gid);
    const log = openSync(spec.logFile, 'a');
    this.#shell = spawn('sh', ['-c', RUN, 'sh', program, directory], {
      ...user,
      cwd: directory,
      env: { PATH: process.env['PATH'], HOME: user === null ? os.homedir() : directory },
      stdio: ['pipe', log, log],
      // In its own process group: Ctrl-C must not end the shell before it has cleaned up.
      detached: true,
    });
    closeSync(log);
    this.#shell.stdin?.on('error', () => undefined);
    this.#exited = once(this.#shell, 'exit');
  }

  start(): void {
    this.#shell.stdin?.write('start\n');
  }

  /** Kills Patroni and PostgreSQL with SIGKILL, as the loss of their machine would. */
  kill(): void {
    this.#shell.stdin?.write('kill\n');
  }

  /** Asks Patroni's health check for a role, as a load balancer does. */
  async hasRole(role: 'primary' | 'replica' | 'synchronous'): Promise<boolean> {
    try {
      const url = `http://127.0.0.1:${this.#spec.apiPort}/${role}`;
      const response = await fetch(url, { signal: AbortSignal.timeout(STATUS_TIMEOUT_MS) });
      await response.body?.cancel();
      return response.ok;
    } catch {
      return false; // Patroni is down
    }
  }

  logTail(): string {
    return `--- ${this.name} ---\n${readFileSync(this.#spec.logFile, 'utf8').trimEnd().split('\n').slice(-15).join('\n')}`;
  }

  /** Ends all processes, and removes the data. */
  async stop(): Promise<void> {
    this.#shell.stdin?.end();
    await this.#exited;
  }
}

function configurationOf(spec: MemberSpec, directory: string, binDir: string): object {
  const [api, postgres] = [spec.apiPort, spec.postgresPort].map((port) => `127.0.0.1:${port}`);
  return {
    scope: 'postgres',
    name: spec.name,
    etcd3: { ...spec.login, hosts: spec.hosts },
    restapi: { listen: api, connect_address: api },
    watchdog: { mode: 'off' },
    bootstrap: {
      dcs: {
        // A third of the defaults or less, so that a failover takes about 10 s.
        ttl: 10,
        loop_wait: 1,
        retry_timeout: 4,
        // A commit waits for a standby, and only that standby may become the primary.
        synchronous_mode: true,
        synchronous_mode_strict: true,
        postgresql: { use_pg_rewind: true, parameters: { max_connections: 200 } },
      },
      initdb: [{ encoding: 'UTF8' }, { locale: 'C' }, 'no-sync'],
    },
    postgresql: {
      listen: postgres,
      connect_address: postgres,
      bin_dir: binDir,
      data_dir: path.join(directory, 'data'),
      pgpass: path.join(directory, 'pgpass'),
      authentication: { superuser: { username: 'postgres' }, replication: { username: 'replicator' } },
      pg_hba: ['host all all 127.0.0.1/32 trust', 'host replication all 127.0.0.1/32 trust'],
      basebackup: [{ checkpoint: 'fast' }, 'no-sync'],
      // A killed process loses no written data, so `fsync` may be off. `mmap` keeps shared memory
      // in the data directory.
      parameters: {
        fsync: 'off',
        shared_buffers: '32MB',
        unix_socket_directories: '',
        dynamic_shared_memory_type: 'mmap',
      },
    },
  };
}
