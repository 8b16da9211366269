/** Tests `GET /v1/snapshot`: the file is sent at the pace of its reader, and always closed. */
import http from 'node:http';
import { expect, onTestFinished, test } from 'vitest';

import { KvorumError } from '../../src/errors.ts';
import { startHttp } from '../../src/http/server.ts';
import type { NodeAccess } from '../../src/api/access.ts';
import type { SnapshotSource } from '../../src/api/snapshot.ts';
import { FakeNode } from '../support/http/fake-node.ts';
import { eventually, serve } from '../support/http/wire.ts';

const PART = Buffer.alloc(256 * 1024, 'x');

/** Node whose snapshot has this many parts. `failAt`: the part that cannot be read. */
class Exporter extends FakeNode implements SnapshotSource {
  readonly #parts: number;
  readonly #failAt: number;
  taken = 0;
  confirmed = 0;
  closed = 0;

  constructor(parts: number, failAt = Infinity) {
    super();
    this.#parts = parts;
    this.#failAt = failAt;
  }

  snapshot: SnapshotSource['snapshot'] = async () => ({
    revision: 77,
    file: this.#file(),
    content: () => Promise.reject(new Error('the HTTP API sends the file')),
    close: () => void this.closed++,
  });

  confirmBackup = async (): Promise<void> => void this.confirmed++;

  async *#file(): AsyncGenerator<Buffer> {
    while (this.taken < this.#parts) {
      if (this.taken === this.#failAt) throw new Error('the disk failed');
      this.taken++;
      yield PART;
    }
  }
}

async function urlOf(node: Exporter): Promise<string> {
  const server = await startHttp(node, { port: 0 });
  onTestFinished(() => server.close({ drainTimeoutMs: 0 }));
  return `${server.url}/v1/snapshot`;
}

test('sends the whole file and its revision', async () => {
  const node = new Exporter(9);
  const answer = await fetch(await urlOf(node));
  expect(answer.status).toBe(200);
  expect(answer.headers.get('content-type')).toBe('application/vnd.kvorum.snapshot');
  expect(answer.headers.get('x-revision')).toBe('77');
  expect((await answer.arrayBuffer()).byteLength).toBe(9 * PART.length);
  await eventually(() => node.closed === 1);
  // Only the reader knows whether it has stored the file.
  expect(node.confirmed).toBe(0);
});

test('HEAD reads nothing', async () => {
  const node = new Exporter(9);
  expect((await fetch(await urlOf(node), { method: 'HEAD' })).status).toBe(200);
  expect(node).toMatchObject({ taken: 0, closed: 1 });
});

test('after an error, the client notices that the file is incomplete', async () => {
  const node = new Exporter(9, 3);
  const answer = await fetch(await urlOf(node));
  await expect(answer.arrayBuffer()).rejects.toThrow('terminated');
  await eventually(() => node.closed === 1);
});

test('a client that does not read holds the file back; when it leaves, the file is closed', async () => {
  const node = new Exporter(10_000);
  const request = http.get(await urlOf(node));
  const response = await new Promise<http.IncomingMessage>((resolve) => void request.on('response', resolve));
  response.pause();
  let before = -1;
  await eventually(() => {
    const isStill = node.taken === before;
    before = node.taken;
    return isStill && before > 0;
  });
  // The buffers of two sockets, far below the 2.5 GB of the file.
  expect(node.taken).toBeLessThan(200);
  expect(node.closed).toBe(0);
  request.destroy();
  await eventually(() => node.closed === 1);
});

test.each(['expired', 'been revoked'])('the file ends if its token has %s', async (end) => {
  let hasEnded = false;
  const check = (): void => {
    if (hasEnded && end === 'been revoked') throw new KvorumError('ERR_FORBIDDEN', 'the token was revoked');
  };
  const caller = { name: 'backup', tokenId: '1' };
  const access: Partial<NodeAccess> = {
    revision: 1,
    limits: null,
    authenticate: () => (hasEnded && end === 'expired' ? null : caller),
    hasExpired: () => false,
    hadExpired: () => false,
    allows: () => true,
    permits: () => !hasEnded,
    check,
  };
  const node = Object.assign(new Exporter(10_000), { access });
  const answer = await fetch(await urlOf(node), { headers: { authorization: 'Bearer kva1.token' } });
  const reader = answer.body!.getReader();
  expect((await reader.read()).done).toBe(false);
  hasEnded = true;
  const rest = async (): Promise<void> => {
    while (!(await reader.read()).done);
  };
  await expect(rest()).rejects.toThrow('terminated');
  await eventually(() => node.closed === 1);
});

test('an agent has no snapshot', async () => {
  const { send } = await serve();
  expect(await send('/v1/snapshot')).toMatchObject({ status: 404, text: expect.stringContaining('is an agent') });
});
