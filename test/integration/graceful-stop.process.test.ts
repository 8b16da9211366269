/**
 * After SIGTERM the leader transfers its leadership before it stops, so that no client waits for an
 * election.
 */
import { expect, test } from 'vitest';

import { Cluster, NO_ELECTION } from '../support/processes/node-cluster.ts';
import { Load } from './load.ts';
import { until } from '../../src/lab/until.ts';

/** A node writes it when it has waited for a leader in vain. A successor campaigns without it. */
const ELECTION_TIMEOUT = '"role":"preCandidate"';

test('a leader that is asked to stop hands over; writes through the others do not fail', async () => {
  const cluster = await Cluster.start({ args: NO_ELECTION });
  const leader = await cluster.leader();
  const others = await cluster.followers();
  const { term } = await leader.api.cluster();
  const load = new Load({
    target: (writer) => (others[writer % others.length] ?? leader).api,
    writers: 4,
    prefix: 'handover/',
  });
  await until(() => load.acknowledged.size > 100, { what: 'load' });
  const timeouts = (): number[] => others.map((node) => node.logs().split(ELECTION_TIMEOUT).length - 1);
  const before = timeouts();

  const exit = await leader.kill('SIGTERM');
  expect(exit).toEqual({ code: 0, signal: null });
  const successor = await cluster.leader();
  const acknowledged = load.acknowledged.size;
  await until(() => load.acknowledged.size > acknowledged + 100, {
    what: 'writes after the hand-over',
  });
  await load.stop();

  expect(successor.name).not.toBe(leader.name);
  // There is exactly one election, for which no node has waited.
  expect((await successor.api.cluster()).term).toBe(term + 1);
  expect(timeouts()).toEqual(before);
  for (const [status] of load.statuses) expect([200, 503, 504]).toContain(status);
  // The node comes back as a follower, and gets the entries that it has missed.
  await leader.restart();
  expect((await leader.api.get('handover/0/0')).status).toBe(200);
  expect((await leader.api.cluster()).leader).toBe(successor.name);
});

test('a second signal within a second counts as the same request, and readiness ends first', async () => {
  const cluster = await Cluster.start({ nodes: 1 });
  const [node] = cluster.nodes;
  if (node === undefined) throw new Error('a cluster of one has a node');
  await node.api.put('a', 'x');
  const exited = node.kill('SIGINT');
  process.kill(node.pid, 'SIGTERM');
  process.kill(node.pid, 'SIGINT');
  expect(await exited).toEqual({ code: 0, signal: null });
  await node.restart();
  expect((await node.api.get('a')).body.toString()).toBe('x');
});

test('the end of standard input stops a node that has this option', async () => {
  const cluster = await Cluster.start({ nodes: 1 });
  const [node] = cluster.nodes;
  if (node === undefined) throw new Error('a cluster of one has a node');
  await node.stop();
  expect(await node.exited).toEqual({ code: 0, signal: null });
});
