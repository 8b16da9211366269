/** TCP proxy in front of a node, which can be cut as a network can. */
import { connect, createServer } from 'node:net';
import type { AddressInfo, Server, Socket } from 'node:net';

import { ownerOf } from '../../src/lab/network/socket-owner.ts';

/** Connections that can be cut for a while. */
export interface Link {
  cut(): void;
  heal(): void;
}

export class Proxy implements Link {
  readonly #server: Server;
  readonly #connections = new Set<{ readonly near: Socket; readonly far: Socket }>();
  /** Processes that cannot connect. */
  readonly #refused = new Set<number>();
  #isCut = false;

  /** `target`: HOST:PORT. */
  constructor(target: string) {
    const [host = '', port = ''] = target.split(':');
    this.#server = createServer((near) => {
      if (this.#isCut || this.#isFrom(near, [...this.#refused])) {
        near.destroy();
        return;
      }
      const far = connect(Number(port), host);
      const connection = { near, far };
      this.#connections.add(connection);
      for (const [one, other] of [
        [near, far],
        [far, near],
      ] as const) {
        one.on('error', () => other.destroy());
        one.on('close', () => {
          this.#connections.delete(connection);
          other.destroy();
        });
        one.pipe(other);
      }
    });
  }

  /** Resolves with its own HOST:PORT. */
  async listen(): Promise<string> {
    await new Promise<void>((resolve) => this.#server.listen(0, '127.0.0.1', resolve));
    return `127.0.0.1:${this.#port}`;
  }

  /** Ends all connections, and refuses new ones until `heal`. */
  cut(): void {
    this.#isCut = true;
    for (const { near } of this.#connections) near.destroy();
  }

  heal(): void {
    this.#isCut = false;
  }

  /** Connections from one process. Needs /proc of Linux. */
  linkFrom(pidOf: () => number | null): Link {
    let pid: number | null = null;
    return {
      cut: () => {
        pid = pidOf();
        if (pid === null) return;
        this.#refused.add(pid);
        for (const { near } of this.#connections) if (this.#isFrom(near, [pid])) near.destroy();
      },
      heal: () => {
        if (pid !== null) this.#refused.delete(pid);
      },
    };
  }

  close(): void {
    this.#server.close();
    this.cut();
  }

  get #port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  #isFrom({ remotePort }: Socket, pids: readonly number[]): boolean {
    return pids.length > 0 && remotePort !== undefined && ownerOf(remotePort, this.#port, pids) !== -1;
  }
}
