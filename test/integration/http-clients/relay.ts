/** A TCP relay in front of a node, which can lose responses and break connections. */
import { once } from 'node:events';
import net, { type AddressInfo, type Socket } from 'node:net';

export class Relay {
  /** `lose`: the node gets each request, and the connection breaks when its response begins. */
  mode: 'pass' | 'lose' | 'refuse' = 'pass';
  /** First bytes of the lost responses. */
  readonly lost: string[] = [];
  readonly #sockets = new Set<Socket>();
  readonly #server: net.Server;

  private constructor(port: number) {
    this.#server = net.createServer((client) => {
      if (this.mode === 'refuse') return void client.destroy();
      const node = net.connect(port, '127.0.0.1');
      this.#link(client, node);
      this.#link(node, client);
      client.pipe(node);
      if (this.mode === 'pass') return void node.pipe(client);
      node.once('data', (bytes) => {
        this.lost.push(bytes.toString());
        client.destroy();
      });
    });
  }

  static async start(url: string): Promise<Relay> {
    const relay = new Relay(Number(new URL(url).port));
    await once(relay.#server.listen(0, '127.0.0.1'), 'listening');
    return relay;
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** Breaks all connections, and refuses new ones until `mode` changes. */
  cut(): void {
    this.mode = 'refuse';
    for (const socket of this.#sockets) socket.destroy();
  }

  async close(): Promise<void> {
    this.cut();
    await once(this.#server.close(), 'close');
  }

  #link(socket: Socket, other: Socket): void {
    this.#sockets.add(socket);
    socket.on('error', () => other.destroy());
    socket.on('close', () => {
      this.#sockets.delete(socket);
      other.destroy();
    });
  }
}
