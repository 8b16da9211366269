/** A peer works with a version of libp2p that has other internals, through libp2p's own streams. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { expect, onTestFinished, test } from 'vitest';

import { INITIAL_WINDOW_BYTES } from '../../src/transport/limits.ts';
import { eventTypes, SECRET } from './conformance.ts';
import { Libp2pHarness } from './libp2p-harness.ts';

const PEER = path.join(import.meta.dirname, 'peer-process.ts');
const SIZES = [1, 300, 65_500, 7, INITIAL_WINDOW_BYTES, 0, 70_000, 12];

/** Returns a module that replaces a text in all files of a package while they are loaded. */
function changeOf(name: string, before: RegExp, after: string): string {
  const source = `
    import { registerHooks } from 'node:module';
    registerHooks({
      load(url, context, next) {
        const loaded = next(url, context);
        if (!url.includes('/node_modules/${name}/')) return loaded;
        return { ...loaded, source: String(loaded.source).replaceAll(${String(before)}, ${JSON.stringify(after)}) };
      },
    });`;
  return `data:text/javascript,${encodeURIComponent(source)}`;
}

/** Sends frames to a peer that echoes them, over two connections. Returns the peer's warnings. */
async function warningsOfPeer(flags: readonly string[]): Promise<string[]> {
  const harness = new Libp2pHarness();
  onTestFinished(() => harness.close());
  const peer = spawn(process.execPath, ['--no-warnings', ...flags, PEER, SECRET]);
  onTestFinished(() => void peer.kill('SIGKILL'));
  const errors = text(peer.stderr);
  const exited = once(peer, 'exit');
  const address = await Promise.race([once(peer.stdout, 'data').then(String), errors]);
  expect(address).toMatch(/^127\.0\.0\.1:\d+\n$/);
  for (const name of ['a', 'b']) {
    const node = await harness.create({ name });
    node.transport.connect(address.trim());
    await harness.until(() => node.transport.peers().length === 1, 'linked');
    const { id } = node.transport.peers()[0]!;
    const sent: Buffer[] = [];
    for (let round = 0; round < 2; round++) {
      for (const size of SIZES) {
        sent.push(Buffer.alloc(size, `${sent.length} `));
        expect(node.transport.send(id, 'raft', [sent.at(-1)!])).toBe(true);
      }
      await harness.until(() => node.frames.length === sent.length, 'the echoes');
    }
    expect(node.frames.findIndex(({ frame }, at) => !sent[at]!.equals(frame))).toBe(-1);
    expect(eventTypes(node)).toEqual(['up']);
  }
  peer.stdin.end();
  expect(await exited, await errors).toEqual([0, null]);
  return (await errors).split('\n').filter((line) => line !== '');
}

test('the locked versions of libp2p have all internals', async () => {
  expect(await warningsOfPeer([])).toEqual([]);
});

test.each([
  ['the socket', '@libp2p/tcp', /(?<=this\.|^ {4})socket\b(?=[.;]| =)/gm, 'renamed'],
  ['the buffer of messages', '@libp2p/utils', /(?<=this\.|^ {4})buffer\b/gm, 'renamed'],
  ['the cipher', '@libp2p/noise', /(?<=this\.|^ {4})handshake\b/gm, 'renamed'],
  ['the buffer of frames', '@libp2p/yamux', /(?<=this\.|^ {4})decoder\b/gm, 'renamed'],
  ['window updates', '@libp2p/yamux', /\bsendWindowUpdate\b/g, 'renamed'],
  ['the states of a stream', '@libp2p/yamux', /(?<="Established"\] = )3/g, '9'],
])('a peer whose libp2p has changed %s exchanges frames, and warns once', async (_, name, before, after) => {
  expect(await warningsOfPeer(['--import', changeOf(name, before, after)])).toEqual([
    expect.stringContaining('direct path disabled'),
  ]);
});
