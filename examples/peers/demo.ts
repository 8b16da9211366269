/** Starts five instances, and scales, deploys and kills them while customers pay. */
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import os from 'node:os';
import path from 'node:path';

import { Customers } from './customers.ts';
import { Deployment, loopback, until } from './deployment.ts';

/** Below the ports that systems give to outgoing connections, so that a free port stays free. */
let lastPort = 17_200;

async function freePort(): Promise<number> {
  const port = ++lastPort;
  const isFree = await new Promise((resolve, reject) => {
    const server = createServer().listen(port, '127.0.0.1', () => server.close(() => resolve(true)));
    server.on('error', (error: NodeJS.ErrnoException) =>
      error.code === 'EADDRINUSE' ? resolve(false) : reject(error),
    );
  });
  return isFree === true ? port : await freePort();
}

const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-peers-'));
const program = path.join(import.meta.dirname, `instance${path.extname(import.meta.filename)}`);
const deployment = new Deployment({ directory, program, network: loopback(freePort) });
const customers = new Customers(deployment);

for (const name of ['SIGINT', 'SIGTERM']) process.once(name, () => process.exit(1));
process.once('exit', (code) => {
  for (const { child } of deployment.pods) child.kill('SIGKILL');
  if (code !== 0) console.error(`The logs are in ${directory}`);
});

/** Runs a step, waits until the running instances have all votes and shards, and shows them. */
async function step(title: string, action: () => Promise<void>): Promise<void> {
  console.log(`\n${title}`);
  await action();
  const { client, pods } = deployment;
  let rows: string[] = [];
  await until('the votes and the shards', async () => {
    const { leader, members } = await client.cluster();
    const { instances, owners } = await client.shards('orders').get();
    const reporter = (await client.election('report').leader())?.value;
    const voters = members.filter(({ role }) => role === 'voter').map(({ name }) => name);
    const shardsOf = (name: string): number =>
      owners.filter(({ lease }) => lease === instances.find((each) => each.name === name)?.lease).length;
    rows = pods.map(({ name }) => {
      const role = name === leader ? 'leads' : voters.includes(name) ? 'votes' : 'spare';
      const zone = members.find((member) => member.name === name)?.metadata?.['zone'] ?? '?';
      return `  ${name}  zone ${zone}  ${role}  owns ${shardsOf(name)} shards${name === reporter ? ', writes the report' : ''}`;
    });
    const runs = (name: unknown): boolean => pods.some((pod) => pod.name === name);
    const hasVoters = voters.length === Math.min(5, pods.length) && [...voters, leader, reporter].every(runs);
    return hasVoters && pods.every(({ name }) => shardsOf(name) >= Math.floor(owners.length / pods.length));
  });
  console.log(`${rows.join('\n')}\n  ${customers.paid} orders are paid`);
}

await step('Start five instances, and run `kvorum found` once', async () => {
  await deployment.start(5);
  await deployment.found();
  await deployment.ready();
  customers.start();
});
await step('Scale to seven', () => deployment.scale(7));
await step('Kill the leader: another voter leads at once, and a spare gets the vote after 30 s', async () => {
  const { leader } = await deployment.client.cluster();
  await deployment.end(
    deployment.pods.filter(({ name }) => name === leader),
    'SIGKILL',
  );
});
await step('Scale to three', () => deployment.scale(3));
await step('Deploy: new names and empty disks, one instance at a time', () => deployment.deploy());

await customers.checkBooks();
console.log(`\nThe books are right: ${customers.paid} orders, each paid in full, and none has failed.`);
console.log(`Requests that a customer had to repeat: ${customers.repeats.length}`);
await deployment.end(deployment.pods, 'SIGKILL');
rmSync(directory, { recursive: true });
