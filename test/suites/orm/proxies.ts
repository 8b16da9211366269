/** Proxies in front of a PostgreSQL server of the tests. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { findProgram } from '../../support/installed.ts';
import { unprivilegedUser } from '../../support/processes/postgres.ts';
import { until } from '../../../src/lab/until.ts';
import { freePorts } from '../../support/processes/ports.ts';

export interface Cut {
  /** Text that the transaction sends before its commit. */
  readonly mark: string;
  /** Message that is lost with the connection. */
  readonly loses: 'commit' | 'answer';
}

/** CuttingProxy closes the connection of one transaction at its commit. */
export class CuttingProxy {
  /** Null again when it has happened. */
  cut: Cut | null = null;
  readonly #server = createServer({ noDelay: true });

  /** Returns its port. */
  async listen(target: number): Promise<number> {
    this.#server.on('connection', (near) => {
      const far = connect({ port: target, host: '127.0.0.1', noDelay: true });
      let marked: Cut | null = null;
      const isLost = (message: Cut['loses'], isMessage: boolean): boolean => {
        if (!isMessage || marked === null || marked !== this.cut || marked.loses !== message) return false;
        this.cut = null;
        near.destroy();
        return true;
      };
      near.on('data', (bytes: Buffer) => {
        if (this.cut !== null && bytes.includes(this.cut.mark)) marked = this.cut;
        if (!isLost('commit', bytes.includes('commit\0'))) far.write(bytes);
      });
      far.on('data', (bytes: Buffer) => {
        if (!isLost('answer', bytes.includes('COMMIT\0'))) near.write(bytes);
      });
      near.on('error', () => undefined).on('close', () => far.destroy());
      far.on('error', () => undefined).on('close', () => near.end());
    });
    await once(this.#server.listen(0, '127.0.0.1'), 'listening');
    return (this.#server.address() as AddressInfo).port;
  }

  close(): void {
    this.#server.close();
  }
}

export const pgbouncer = findProgram('pgbouncer', '/usr/sbin');

/** Starts PgBouncer in transaction mode, with fewer connections than its clients have. */
export async function startPgBouncer(target: number): Promise<{ readonly port: number; stop(): Promise<void> }> {
  const [port = 0] = await freePorts(1);
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-pgbouncer-'));
  chmodSync(directory, 0o755);
  const settings = [
    '[databases]',
    `* = host=127.0.0.1 port=${target} user=postgres`,
    '[pgbouncer]',
    'listen_addr = 127.0.0.1',
    `listen_port = ${port}`,
    'unix_socket_dir =',
    'auth_type = any',
    'pool_mode = transaction',
    'default_pool_size = 4',
    'log_connections = 0',
    'log_disconnections = 0',
  ];
  writeFileSync(join(directory, 'pgbouncer.ini'), settings.join('\n'));
  const child = spawn(pgbouncer!, ['pgbouncer.ini'], { ...unprivilegedUser(), cwd: directory });
  const exited = once(child, 'exit');
  let log = '';
  child.stderr.on('data', (bytes: Buffer) => (log = (log + bytes.toString()).slice(-10_000)));
  const stop = async (): Promise<void> => {
    child.kill('SIGTERM');
    await exited;
    rmSync(directory, { recursive: true });
  };
  await until(() => log.includes('process up'), { what: 'PgBouncer has started', explain: () => log }).catch(
    async (error: unknown) => {
      await stop();
      throw error;
    },
  );
  return { port, stop };
}
