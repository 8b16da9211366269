/**
 * Ports for servers that are stopped and started again on the same address.
 *
 * A port belongs to its caller even while no server listens on it. Test files run in several
 * processes, so each pool claims whole blocks of ports. It listens on the first port of a block,
 * which tells the other pools to stay out.
 */
import net from 'node:net';

/** Below the range of outgoing connections, so that a port is still free after a restart. */
const FIRST_PORT = 15_000;
const BLOCK_SIZE = 50;
const BLOCKS = 200;

export class PortPool {
  /** Ports of the claimed blocks that no caller has yet, in ascending order within a block. */
  readonly #unused: number[] = [];
  readonly #claims: net.Server[] = [];

  /** Returns free ports of loopback that no other call returns, of this pool or of another. */
  async take(count: number): Promise<number[]> {
    const found: number[] = [];
    while (found.length < count) {
      const port = this.#unused.shift();
      if (port === undefined) await this.#claimBlock();
      else if (await isFree(port)) found.push(port);
    }
    return found;
  }

  /** Gives up all ports. The end of the process does so too. */
  release(): void {
    this.#unused.length = 0;
    for (const claim of this.#claims.splice(0)) claim.close();
  }

  async #claimBlock(): Promise<void> {
    const start = Math.trunc(Math.random() * BLOCKS);
    for (let tried = 0; tried < BLOCKS; tried++) {
      const first = FIRST_PORT + ((start + tried) % BLOCKS) * BLOCK_SIZE;
      const claim = await listen(first);
      if (claim === null) continue;
      this.#claims.push(claim.unref());
      for (let port = first + 1; port < first + BLOCK_SIZE; port++) this.#unused.push(port);
      return;
    }
    throw new Error(`all ${BLOCKS} blocks of ports from ${FIRST_PORT} on are claimed`);
  }
}

async function isFree(port: number): Promise<boolean> {
  const server = await listen(port);
  if (server === null) return false;
  await new Promise((resolve) => server.close(resolve));
  return true;
}

/** Null if the port is in use. */
async function listen(port: number): Promise<net.Server | null> {
  return await new Promise((resolve) => {
    const server = net.createServer((socket) => socket.destroy());
    server.once('error', () => resolve(null));
    server.listen({ host: '127.0.0.1', port, exclusive: true }, () => resolve(server));
  });
}
