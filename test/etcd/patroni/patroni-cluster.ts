/**
 * PatroniCluster runs three PostgreSQL servers under Patroni with synchronous replication. Patroni
 * keeps its leader key in Kvorum, through etcd's API. One address leads to the current primary, as
 * with HAProxy in front of Patroni.
 */
import { once } from 'node:events';
import net from 'node:net';
import path from 'node:path';

import { until } from '../../../src/lab/until.ts';
import { freePorts } from '../../support/processes/ports.ts';
import { PatroniMember } from './patroni-member.ts';

/** Time limit of each wait. It is long, because the machine may be busy. */
const TIMEOUT_MS = 120_000;
const POLL_MS = 300;
/** With three members, commits continue while one is down. */
const MEMBERS = 3;

export class PatroniCluster {
  readonly #members: PatroniMember[] = [];
  readonly #proxy = net.createServer({ noDelay: true }, (socket) => void this.#forward(socket));
  readonly #sockets = new Set<net.Socket>();
  #search: Promise<PatroniMember | null> | null = null;
  #isStopped = false;

  /** Opens the address of the primary. Resolves with a URL for `pg` and `psql`. */
  async listen(): Promise<string> {
    await once(this.#proxy.listen(0, '127.0.0.1'), 'listening');
    return `postgresql://postgres@127.0.0.1:${(this.#proxy.address() as net.AddressInfo).port}/postgres`;
  }

  /** `nodeUrls`: URLs of the Kvorum nodes. Resolves when a primary has a synchronous standby. */
  async start(nodeUrls: readonly string[], logFolder: string, login: object = {}): Promise<void> {
    const hosts = nodeUrls.map((url) => new URL(url).host);
    const ports = await freePorts(2 * MEMBERS);
    for (let at = 0; at < MEMBERS && !this.#isStopped; at++) {
      const name = `postgres-${at + 1}`;
      const [postgresPort = 0, apiPort = 0] = ports.slice(2 * at);
      const logFile = path.join(logFolder, `${name}.log`);
      const member = new PatroniMember({ name, postgresPort, apiPort, hosts, login, logFile });
      this.#members.push(member);
      member.start();
    }
    await this.healthyPrimary();
  }

  /** Resolves with the primary, once all other members are standbys and one is synchronous. */
  async healthyPrimary(): Promise<PatroniMember> {
    return await this.#until('a primary with all its standbys', async () => {
      const primary = await this.#findPrimary();
      const isHealthy =
        (await this.#withRole('replica')).length === this.#members.length - 1 &&
        (await this.#withRole('synchronous')).length > 0;
      return isHealthy ? primary : null;
    });
  }

  /** Kills the primary, and starts it again when a standby has taken over. Returns that standby. */
  async failOver(primary: PatroniMember): Promise<PatroniMember> {
    primary.kill();
    const successor = await this.#until(`a successor of ${primary.name}`, async () => {
      const found = await this.#findPrimary();
      return found === primary ? null : found;
    });
    primary.start();
    return successor;
  }

  /** Ends all processes, and removes their data. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#proxy.close();
    for (const socket of this.#sockets) socket.destroy();
    await Promise.all(this.#members.map(async (member) => await member.stop()));
  }

  async #until(what: string, find: () => Promise<PatroniMember | null>): Promise<PatroniMember> {
    const explain = (): string => this.#members.map((member) => member.logTail()).join('\n');
    return await until(find, { what: `Patroni: ${what}`, timeoutMs: TIMEOUT_MS, pollMs: POLL_MS, explain });
  }

  async #withRole(role: 'primary' | 'replica' | 'synchronous'): Promise<PatroniMember[]> {
    const answers = await Promise.all(this.#members.map(async (member) => await member.hasRole(role)));
    return this.#members.filter((_, at) => answers[at]);
  }

  /** Concurrent callers share one search. */
  async #findPrimary(): Promise<PatroniMember | null> {
    this.#search ??= this.#withRole('primary').then(([primary]) => {
      this.#search = null;
      return primary ?? null;
    });
    return await this.#search;
  }

  /** Closes the connection if there is no primary. A demoted primary closes its own ones. */
  async #forward(client: net.Socket): Promise<void> {
    this.#track(client);
    const primary = await this.#findPrimary();
    if (primary === null || client.destroyed) return void client.destroy();
    const server = net.connect({ host: '127.0.0.1', port: primary.postgresPort, noDelay: true });
    this.#track(server);
    client.pipe(server).pipe(client);
    client.on('close', () => server.destroy());
    server.on('close', () => client.destroySoon());
  }

  #track(socket: net.Socket): void {
    this.#sockets.add(socket);
    socket.on('error', () => undefined); // `close` follows
    socket.on('close', () => this.#sockets.delete(socket));
  }
}
