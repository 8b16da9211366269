/** Tests the proxy network with a server and clients of the test instead of nodes. */
import { spawn, type ChildProcess } from 'node:child_process';
import net from 'node:net';
import { afterEach, expect, test, vi } from 'vitest';

import { until } from '../../src/lab/until.ts';
import { PORTS } from '../support/processes/ports.ts';
import { needs } from '../support/needs.ts';
import { createProxy, type ProxyNetwork } from '../../src/lab/network/proxy.ts';
import type { LabNode } from '../../src/lab/types.ts';

// Starts processes, which takes seconds on a busy machine.
vi.setConfig({ testTimeout: 40_000 });

const cleanup: (() => Promise<void> | void)[] = [];
afterEach(async () => {
  for (const undo of cleanup.splice(0).reverse()) await undo();
});

/** Dials the given port, and connects it to its standard input and output. */
const DIALER = `
const socket = require('node:net').connect({ host: '127.0.0.1', port: Number(process.argv[1]), allowHalfOpen: true });
socket.on('connect', () => { process.stderr.write('connected'); process.stdin.pipe(socket); });
socket.on('error', () => process.exit(3));
socket.pipe(process.stdout);
`;

interface Stage {
  readonly network: ProxyNetwork;
  readonly left: LabNode;
  readonly right: LabNode;
  /** Bytes that arrived at the right node's server, as text. */
  heard(): string;
  /** Whether the dialer has a connection to the proxy. */
  connected(): boolean;
  /** Bytes that came back to the dialer. */
  answered(): string;
  say(text: string): void;
  answer(text: string): void;
}

async function stage(): Promise<Stage> {
  const network = await createProxy(2, 1, PORTS);
  cleanup.push(async () => await network.close());
  const [place, theirs] = network.places;
  if (place === undefined || theirs === undefined) throw new Error('a network of two has two places');
  const sockets: net.Socket[] = [];
  let heard = '';
  const server = net.createServer((socket) => {
    sockets.push(socket);
    socket.on('data', (bytes) => {
      heard += bytes.toString();
    });
    socket.on('error', () => undefined);
  });
  await new Promise<void>((resolve) => {
    server.listen(Number(theirs.listen.split(':')[1]), '127.0.0.1', resolve);
  });
  cleanup.push(() => {
    for (const socket of sockets) socket.destroy();
    server.close();
  });
  const port = theirs.advertised.split(':')[1] ?? '';
  const dialer: { child: ChildProcess | null; answered: string; connected: boolean } = {
    child: null,
    answered: '',
    connected: false,
  };
  const left = { name: 'left', get pid() { return dialer.child?.pid ?? 0; } } as LabNode; // prettier-ignore
  const right = { name: 'right', pid: process.pid } as LabNode;
  network.attach([left, right]);
  network.started(right);
  // Commands are executed in order, so the proxy listens once this one has finished.
  await network.healAll();
  return {
    network,
    left,
    right,
    heard: () => heard,
    answered: () => dialer.answered,
    connected: () => dialer.connected,
    say: (text) => {
      if (dialer.child === null) {
        // The process exists before it dials, because its start takes a moment.
        dialer.child = spawn(process.execPath, ['-e', DIALER, port], { stdio: 'pipe' });
        const { child } = dialer;
        cleanup.push(() => void child.kill('SIGKILL'));
        child.stderr?.on('data', () => {
          dialer.connected = true;
        });
        child.stdout?.on('data', (bytes: Buffer) => {
          dialer.answered += bytes.toString();
        });
        network.started(left);
      }
      dialer.child.stdin?.write(text);
    },
    answer: (text) => sockets.at(-1)?.write(text),
  };
}

const bytes = { timeoutMs: 30_000, what: 'the bytes' };

test(
  'bytes in a blocked direction wait, the other direction works, and all bytes arrive after healing',
  needs('linux'),
  async () => {
    const { network, left, right, say, heard, answer, answered } = await stage();
    say('one ');
    await until(() => heard() === 'one ', bytes);
    await network.block(left, right);
    say('two ');
    answer('back');
    await until(() => answered() === 'back', bytes);
    expect(heard()).toBe('one ');
    await network.unblock(left, right);
    await until(() => heard() === 'one two ', bytes);
  },
);

test('a connection that is made across a cut hangs until it heals', needs('linux'), async () => {
  const { network, left, right, say, heard, connected } = await stage();
  await network.block(right, left);
  say('hello');
  await until(connected, { ...bytes, what: 'a connection to the proxy' });
  // After two more commands the proxy has seen the connection.
  await network.shape(left, right, { delayMs: 1 });
  await network.shape(left, right, null);
  expect(heard()).toBe('');
  await network.healAll();
  await until(() => heard() === 'hello', bytes);
});

test('lost packets arrive late and in order', needs('linux'), async () => {
  const { network, left, right, say, heard } = await stage();
  say('0');
  await until(() => heard() === '0', bytes);
  await network.shape(left, right, { loss: 0.5, delayMs: 5, jitterMs: 5 });
  const text = Array.from({ length: 50 }, (_, index) => `${index % 10}`).join('');
  for (const character of text) say(character);
  await until(() => heard().length === 51, bytes);
  expect(heard()).toBe(`0${text}`);
});
