/** An instance of `payments` with an agent. It answers each request with its name. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';

import { startNode } from '../../src/index.ts';

const [name = '', secretFile = '', ...join] = process.argv.slice(2);
const server = createServer((_, response) => response.end(name));
await once(server.listen(0, '127.0.0.1'), 'listening');
const agent = await startNode({
  name,
  role: 'agent',
  listen: '127.0.0.1:0',
  join,
  secret: readFileSync(secretFile, 'utf8'),
});
const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
await agent.client().services.register('payments', { instance: name, address, timeout: '60s' });
