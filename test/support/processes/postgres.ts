/**
 * PostgresServer runs a private, empty PostgreSQL server on a free port of loopback, with its data
 * in a temporary directory. The parent of the server is a shell. When the standard input of the
 * shell ends, because the test is over or its process is dead, the shell stops the server and
 * removes the data.
 */
import { execFile, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chownSync, mkdtempSync, readFileSync, renameSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';

import { findPostgres } from '../installed.ts';
import { freePorts } from './ports.ts';

const START_TIMEOUT_MS = 60_000;

/**
 * $1: directory, $2: directory of the programs, $3: port, $4: connections. Prints to standard
 * error only. SIGQUIT stops the server without an error message to clients that are closing their
 * connections. It is sent until the server has ended, since a server that is starting ignores it. A
 * server that was killed starts again, once the processes of its connections have ended.
 */
const RUN = `
"$2/initdb" -D "$1/data" -U postgres -E UTF8 --locale=C --auth=trust --no-sync >&2 || { rm -rf "$1"; exit 1; }
exec 3<&0
{ cat <&3 >/dev/null; touch "$1/stop"; while kill -QUIT "$(cat "$1/server")"; do sleep 0.1; done; } 2>/dev/null &
attempts=0
while [ ! -e "$1/stop" ]; do
  "$2/postgres" -D "$1/data" -h 127.0.0.1 -p "$3" -c unix_socket_directories= \\
    -c fsync=off -c shared_buffers=32MB -c max_connections="$4" &
  echo $! >"$1/server"
  [ -e "$1/stop" ] && kill -QUIT $!
  wait $!
  case $? in
    137) attempts=100 ;;
    *) [ $attempts -gt 0 ] || break; attempts=$((attempts - 1)); sleep 0.1 ;;
  esac
done
rm -rf "$1"
`;

const programs = findPostgres();

export class PostgresServer {
  /** For `pg`, `psql` and any other client on this machine. The user may do everything. */
  readonly url: string;
  /** Ends all connections, stops the server and removes its data. */
  readonly stop: () => Promise<void>;

  readonly #directory: string;

  private constructor(url: string, directory: string, stop: () => Promise<void>) {
    this.url = url;
    this.#directory = directory;
    this.stop = stop;
  }

  /** Kills the server with SIGKILL. It starts again on the same data. */
  kill(): void {
    process.kill(Number(readFileSync(path.join(this.#directory, 'server'), 'utf8')), 'SIGKILL');
  }

  /** Makes a replica, which has all commits up to now and gets no further ones. */
  async copyToReplica(): Promise<void> {
    const args = ['-d', this.url, '-D', path.join(this.#directory, 'replica'), '--checkpoint=fast', '--no-sync'];
    const options = { ...unprivilegedUser(), cwd: this.#directory, env: { PATH: process.env['PATH'] } };
    await promisify(execFile)(path.join(programs!, 'pg_basebackup'), args, options);
  }

  /** Kills the server. The replica takes its place, at the same address. */
  failOver(): void {
    renameSync(path.join(this.#directory, 'data'), path.join(this.#directory, 'lost'));
    renameSync(path.join(this.#directory, 'replica'), path.join(this.#directory, 'data'));
    this.kill();
  }

  static async start({ maxConnections = 200 } = {}): Promise<PostgresServer> {
    if (programs === null) throw new Error('PostgreSQL is not installed');
    const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-postgres-'));
    const [port = 0] = await freePorts(1);
    const user = unprivilegedUser();
    if (user !== null) chownSync(directory, user.uid, user.gid);
    const shell = spawn('sh', ['-c', RUN, 'sh', directory, programs, String(port), String(maxConnections)], {
      ...user,
      cwd: directory,
      env: { PATH: process.env['PATH'] },
      stdio: ['pipe', 'ignore', 'pipe'],
      // In its own process group: Ctrl-C must not end the shell before it has cleaned up.
      detached: true,
    });
    shell.stdin.on('error', () => undefined);
    const exited = once(shell, 'exit');
    const stop = async (): Promise<void> => {
      shell.stdin.end();
      await exited;
    };
    let log = '';
    const { promise: ready, resolve, reject } = Promise.withResolvers<void>();
    shell.stderr.on('data', (chunk: Buffer) => {
      log = (log + chunk.toString()).slice(-10_000);
      if (log.includes('ready to accept connections')) resolve();
    });
    const fail = (reason: string): void => reject(new Error(`PostgreSQL ${reason}\n${log}`));
    exited.then(() => fail('ended'), reject);
    const timer = setTimeout(() => fail(`was not ready within ${START_TIMEOUT_MS} ms`), START_TIMEOUT_MS);
    try {
      await ready;
    } catch (error) {
      await stop();
      throw error;
    } finally {
      clearTimeout(timer);
    }
    return new PostgresServer(`postgresql://postgres@127.0.0.1:${port}/postgres`, directory, stop);
  }
}

/** PostgreSQL refuses to run as root. Null: this process is not root. */
export function unprivilegedUser(): { readonly uid: number; readonly gid: number } | null {
  if (process.getuid?.() !== 0) return null;
  const id = (option: string): number => Number(spawnSync('id', [option, 'nobody'], { encoding: 'utf8' }).stdout);
  return { uid: id('-u'), gid: id('-g') };
}
