/**
 * Tests the namespaces with datagrams instead of nodes: unlike TCP, they need one direction only.
 */
import { createSocket } from 'node:dgram';
import os from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { Program } from '../../../../bench/program.ts';
import type { LabNode } from '../../../../src/lab/types.ts';
import { needs } from '../../../support/needs.ts';
import { testDirectory } from '../../../support/temporary-directory.ts';
import { createNamespaces, probeNamespaces } from './namespaces.ts';

const PORT = 7000;
/** Sends each line "ADDRESS TEXT", and prints what arrives. */
const HOST = `
const socket = require('node:dgram').createSocket('udp4').on('message', (text) => console.log(String(text)));
socket.bind(${PORT}, () => console.log('ready'));
require('node:readline').createInterface(process.stdin).on('line', (line) => {
  const [address, text] = line.split(' ');
  socket.send(text, ${PORT}, address, () => console.log('sent'));
});
`;

test(
  'a fault affects one direction between nodes and no client, and closing removes the device',
  { ...needs({ name: 'kernel', obstacle: await probeNamespaces() }), timeout: 40_000 },
  async () => {
    const network = await createNamespaces(2);
    onTestFinished(() => network.close());
    const hosts = network.places.map(({ wrap, http }) => {
      const log = path.join(testDirectory(), 'log');
      const program = new Program([...wrap, process.execPath, '-e', HOST], log, { hasPipes: true }).start();
      onTestFinished(async () => void (await program.kill()));
      return { program, address: http.split(':')[0]!, node: { name: http } as LabNode };
    });
    type Host = (typeof hosts)[number];
    const [a, b] = hosts as [Host, Host];
    const send = async (from: Host, to: Host, text: string): Promise<void> => {
      from.program.writeLine(`${to.address} ${text}`);
      expect(await from.program.readLine()).toBe('sent');
    };
    await Promise.all(hosts.map(({ program }) => program.ready()));
    network.attach([a.node, b.node]);

    await network.shape(a.node, b.node, { delayMs: 300, jitterMs: 50 });
    await network.block(a.node, b.node);
    await send(a, b, 'blocked');
    await send(b, a, 'back');
    expect(await a.program.readLine()).toBe('back');
    await using client = createSocket('udp4');
    client.send('client', PORT, b.address);
    expect(await b.program.readLine()).toBe('client');

    await network.unblock(a.node, b.node);
    const began = performance.now();
    await send(a, b, 'delayed');
    expect(await b.program.readLine()).toBe('delayed');
    expect(performance.now() - began).toBeGreaterThan(250);

    await network.shape(a.node, b.node, { loss: 1 });
    await send(a, b, 'lost');
    await network.healAll();
    await send(a, b, 'healed');
    expect(await b.program.readLine()).toBe('healed');

    const own = a.address.replace(/\d+$/u, '3');
    const hasDevice = (): boolean => JSON.stringify(os.networkInterfaces()).includes(`"${own}"`);
    expect(hasDevice()).toBe(true);
    await network.close();
    expect(hasDevice()).toBe(false);
  },
);
