/** The HTTP API of one checkout in this process, in front of a fake node, without a socket. */
import path from 'node:path';
import { Duplex } from 'node:stream';
import { pathToFileURL } from 'node:url';

import type * as app from '../../../src/http/app.ts';
import { FakeNode } from '../../support/http/fake-node.ts';

/** Turns of the event loop after which a request counts as waiting. The fake node needs few. */
const MAX_TURNS = 40;

/** Connection in memory, with the methods of a socket that the server calls. */
export class MemorySocket extends Duplex {
  readonly remoteAddress = '127.0.0.1';
  readonly #onWrite: (chunks: readonly Buffer[]) => void;

  constructor(onWrite: (chunks: readonly Buffer[]) => void) {
    super();
    this.#onWrite = onWrite;
  }

  override _read(): void {}

  override _writev(chunks: { chunk: Buffer }[], done: () => void): void {
    this.#onWrite(chunks.map(({ chunk }) => chunk));
    done();
  }

  setTimeout(): this {
    return this;
  }

  address(): { address: string; port: number } {
    return { address: this.remoteAddress, port: 1 };
  }
}

export interface ServedVersion {
  readonly node: FakeNode;
  /** Opens a connection. `push` sends a request, and `onWrite` gets the bytes of the answers. */
  connect(onWrite: (chunks: readonly Buffer[]) => void): MemorySocket;
  /** Returns the answer without its date; an empty text if the request waits. */
  ask(request: Buffer): Promise<string>;
  close(): Promise<void>;
}

export async function serveVersion(root: string): Promise<ServedVersion> {
  const { createApp } = (await import(pathToFileURL(path.join(root, 'src/http/app.ts')).href)) as typeof app;
  // Both versions get the node of this checkout, with the lease that most requests name.
  const node = new FakeNode();
  await node.leaseGrantAs({ id: '41', ttlMs: 15_000 });
  node.calls.length = 0;
  // A busy machine must not make one version refuse requests.
  const { app: server, serverContext } = createApp(node, { maxEventLoopDelayMs: Number.MAX_SAFE_INTEGER });
  await server.ready();
  const connect: ServedVersion['connect'] = (onWrite) => {
    const socket = new MemorySocket(onWrite);
    server.server.emit('connection', socket);
    return socket;
  };
  return {
    node,
    connect,
    async ask(request) {
      let answer = '';
      const socket = connect((chunks) => (answer += Buffer.concat(chunks).toString('latin1')));
      socket.push(request);
      for (let turn = 0; turn < MAX_TURNS && !isComplete(answer); turn++) await new Promise(setImmediate);
      socket.destroy();
      return answer.replace(/^Date: .*$/mu, 'Date:');
    },
    async close() {
      serverContext.close();
      await server.close();
    },
  };
}

/** An answer to HEAD never counts as complete, so that a body in it would be seen. */
function isComplete(answer: string): boolean {
  const bodyAt = answer.indexOf('\r\n\r\n') + 4;
  const length = /^content-length: (\d+)/imu.exec(answer)?.[1];
  return length !== undefined && bodyAt > 3 && answer.length >= bodyAt + Number(length);
}
