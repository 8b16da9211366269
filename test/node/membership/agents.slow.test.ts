/** Agents: peers without a replica, in whole clusters on virtual time. */
import { afterEach, describe, expect, test } from 'vitest';
import type { KvorumError } from '../../../src/errors.ts';
import { stageSecret } from '../../../src/node/records/join-records.ts';
import { collect, type Engine } from '../../../src/storage/engine.ts';
import { kindKey } from '../../../src/storage/keys.ts';
import { openEngines, openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import { agentKeyOf } from '../../../src/transport/handshake/proof.ts';
import { simCluster, type SimCluster, type SimClusterOptions } from '../../../src/testing/sim-cluster.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { strangerHello } from '../../transport/handshake.ts';

/** Everything on the disk of a node, as text. */
async function stored({ disk }: SimNode): Promise<string> {
  const { log, state } = await openEngines(disk.copy({}));
  const records = log?.smallRecords() ?? (await collect(state as Engine, { from: kindKey(0), to: kindKey(0xff) }));
  return records.map((record) => record.map((bytes) => Buffer.from(bytes).toString()).join(' ')).join('\n');
}

let cluster: SimCluster;

afterEach(() => cluster.close());

async function start(options: SimClusterOptions = {}): Promise<void> {
  cluster = await simCluster(options);
}

async function agent(name: string): Promise<SimNode> {
  const node = cluster.add(name, { role: 'agent' });
  void node.start();
  await cluster.until(() => node.state !== 'starting', `${name} has joined`);
  if (node.failure !== null) throw node.failure;
  await cluster.until(() => node.node.readiness().ready, `${name} is served`);
  return node;
}

function health(of: SimNode, name: string): string | undefined {
  return of.node.cluster().members.find((member) => member.name === name)?.health;
}

async function malformed(of: SimNode): Promise<number> {
  const registry = of.node.registry as { metrics(): Promise<string> };
  const [, value] = /^kvorum_peer_malformed_total (\d+)$/m.exec(await registry.metrics()) ?? [];
  return Number(value);
}

function text(value: Uint8Array | undefined): string {
  return new TextDecoder().decode(value);
}

describe('an agent', () => {
  test('reads, writes, locks and watches by the members, and is no member of theirs', async () => {
    await start();
    const one = await agent('a1');
    await cluster.run(one.node.put('k', '1'));
    expect(text((await cluster.run(cluster.node('n2').node.get('k'))).entry?.value)).toBe('1');
    expect(text((await cluster.run(one.node.get('k'))).entry?.value)).toBe('1');
    const { token } = await cluster.run(one.node.locks.acquire('l'));
    expect(token).toBeGreaterThan(0);
    const watch = await cluster.run(one.node.watch({ prefix: 'k', from: 1 }));
    const { value } = await cluster.run(watch.next());
    expect(value).toMatchObject({ events: [{ type: 'put', entry: { key: 'k' } }] });
    watch.close();
    const { members } = cluster.node('n1').node.cluster();
    expect(members.filter(({ role }) => role !== 'agent')).toHaveLength(3);
  });

  test('has the members hand over leadership', async () => {
    await start();
    const one = await agent('a1');
    const before = cluster.leader?.name;
    const { leader } = await cluster.run(one.node.transferLeadership());
    expect(leader).toMatch(/^n\d$/u);
    expect(leader).not.toBe(before);
    expect(await cluster.run(one.node.transferLeadership(before))).toEqual({ leader: before });
    expect(cluster.leader?.name).toBe(before);
    for (const name of ['a1', 'n9']) {
      await expect(cluster.run(one.node.transferLeadership(name))).rejects.toMatchObject({ code: 'ERR_NOT_FOUND' });
    }
  });

  test('no longer reports a leader when no member answers', async () => {
    await start();
    const one = await agent('a1');
    await cluster.until(() => one.node.cluster().leader !== null, 'a1 knows who leads');
    for (const { name } of Array.from(cluster.nodes)) if (name !== 'a1') cluster.node(name).pause();
    await cluster.until(() => one.node.cluster().leader === null, 'a1 says nothing that is old', 5000);
    for (const { name } of Array.from(cluster.nodes)) cluster.node(name).resume();
    await cluster.until(() => one.node.cluster().leader !== null, 'a1 knows it again');
  });

  test('is known to all, and all are known to it; its end is noticed', async () => {
    await start();
    const one = await agent('a1');
    const two = await agent('a2');
    await cluster.until(() => health(cluster.node('n3'), 'a1') === 'alive', 'n3 knows a1');
    await cluster.until(() => health(two, 'a1') === 'alive', 'a2 knows a1');
    expect(
      cluster
        .node('n3')
        .node.cluster()
        .members.find(({ name }) => name === 'a1')?.role,
    ).toBe('agent');
    one.crash();
    await cluster.until(() => health(two, 'a1') !== 'alive', 'a2 suspects a1');
    await cluster.until(() => health(cluster.node('n1'), 'a1') === 'unreachable', 'n1 takes a1 for dead');
  });

  test('leaves with a message, and is removed at once', async () => {
    await start();
    const one = await agent('a1');
    await cluster.until(() => health(cluster.node('n1'), 'a1') === 'alive', 'n1 knows a1');
    // The agent must know the members that it informs.
    await cluster.until(() => one.node.cluster().members.length === 4, 'a1 knows all');
    await cluster.advance(1000);
    const closed = one.close();
    await cluster.until(() => health(cluster.node('n1'), 'a1') === undefined, 'a1 is gone', 5000);
    await cluster.run(closed);
  });

  test('changes to another member when its own one dies, without an error for its clients', async () => {
    await start();
    const one = await agent('a1');
    for (let round = 0; round < 3; round++) {
      const leader = cluster.leader;
      leader?.crash();
      await cluster.until(() => one.node.readiness().ready, 'somebody serves it');
      await cluster.until(() => cluster.leader !== null, 'somebody leads');
      await cluster.run(one.node.put('round', String(round)));
      if (leader !== null) void leader.start();
      await cluster.until(
        () => leader === null || (leader.state === 'running' && leader.node.readiness().ready),
        'back',
      );
    }
    expect(text((await cluster.run(one.node.get('round'))).entry?.value)).toBe('2');
  });

  test('changes to another member when its own one is cut off from the others', async () => {
    await start();
    const one = await agent('a1');
    for (let round = 0; round < 4; round++) {
      const detail = one.node.readiness().checks.find(({ name }) => name === 'member')?.detail ?? '';
      const server = detail.split(' ')[0] ?? '';
      const others = ['n1', 'n2', 'n3'].filter((name) => name !== server);
      expect(others).toHaveLength(2);
      cluster.partition([server], others);
      await cluster.until(() => others.includes(cluster.leader?.name ?? ''), 'the others have a leader');
      const codes: string[] = [];
      const put = (): Promise<unknown> => one.node.put('round', String(round), { timeoutMs: 2000 });
      for (let tries = 0; codes.at(-1) !== 'ok' && tries < 3; tries++) {
        codes.push(
          await cluster.run(
            put().then(
              () => 'ok',
              (error: KvorumError) => error.code,
            ),
          ),
        );
      }
      // The agent asked the isolated member once or twice: as a leader it accepted a write that it
      // could not commit.
      expect(codes.slice(0, -1).filter((code) => code !== 'ERR_TIMEOUT' && code !== 'ERR_NO_LEADER')).toEqual([]);
      expect(codes.at(-1)).toBe('ok');
      cluster.heal();
      await cluster.until(() => cluster.nodes.every(({ node }) => node.readiness().ready), 'all is well again');
    }
  });

  test('does not wait for ever for a paused member', async () => {
    await start();
    const one = await agent('a1');
    const met = (): boolean => ['n1', 'n2', 'n3'].every((name) => health(cluster.node(name), 'a1') === 'alive');
    await cluster.until(met, 'they have met');
    await cluster.advance(2000);
    for (const { name } of Array.from(cluster.nodes)) if (name !== 'a1') cluster.node(name).pause();
    const put = one.node.put('k', 'v', { timeoutMs: 1000 });
    await expect(cluster.run(put, 2100)).rejects.toMatchObject({ code: 'ERR_TIMEOUT', outcome: 'unknown' });
    // A call with a long time-out ends as well, when gossip declares the member dead.
    const lock = one.node.locks.acquire('l', { waitMs: 60_000 });
    await expect(cluster.run(lock, 120_000)).rejects.toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'unknown' });
    for (const { name } of Array.from(cluster.nodes)) cluster.node(name).resume();
    await cluster.until(() => one.node.readiness().ready, 'somebody serves it');
    await cluster.until(() => cluster.leader !== null, 'somebody leads');
    // Both sides dial when they continue. A call on the connection that is closed in favour of
    // another one is lost, and its caller gets an error.
    const lost: unknown[] = [];
    const again = async (): Promise<unknown> => {
      try {
        return await one.node.put('k', 'v');
      } catch (error) {
        lost.push(error);
        if (lost.length > 3) throw error;
        return await again();
      }
    };
    await cluster.run(again());
    for (const error of lost) expect(error).toMatchObject({ code: 'ERR_UNAVAILABLE', outcome: 'unknown' });
    // The reason must not be that the agent reused the number of an earlier call on the same link,
    // because a member closes a link for that.
    for (const name of ['n1', 'n2', 'n3']) expect(await malformed(cluster.node(name)), name).toBe(0);
  });

  test('follows members that are all exchanged', async () => {
    await start({ nodes: 1 });
    const one = await agent('a1');
    for (const name of ['n2', 'n3']) {
      const node = cluster.add(name);
      void node.start();
      await cluster.until(() => node.state === 'running' && node.node.readiness().ready, `${name} is here`);
      await cluster.until(
        () => node.node.cluster().members.some((member) => member.name === name && member.role === 'voter'),
        `${name} votes`,
      );
    }
    await cluster.run(one.node.members.remove('n1'));
    await cluster.until(() => !cluster.node('n1').alive, 'n1 has stopped');
    // A member that stops does not answer the calls that are pending on it.
    await cluster.advance(1000);
    await cluster.until(() => one.node.readiness().ready, 'another serves it');
    await cluster.run(one.node.put('a', '1'));
    expect(one.node.cluster().members.map(({ name }) => name)).not.toContain('n1');
  });

  test('joins with a token, without the secret', async () => {
    await start();
    const { token } = await cluster.run(cluster.node('n1').node.members.createToken({ role: 'agent' }));
    const one = cluster.add('a1', { role: 'agent', joinToken: token });
    void one.start();
    await cluster.until(() => one.state === 'running' && one.node.readiness().ready, 'a1 is here');
    await cluster.run(one.node.put('a', '1'));
    const voter = cluster.add('n9', { role: 'voter', joinToken: token });
    void voter.start();
    await cluster.until(() => voter.state === 'failed', 'it is for agents only');
    expect(voter.failure).toMatchObject({ code: 'ERR_BAD_TOKEN' });
  });

  test('has no secret on its disk, and finds the cluster again after a restart', async () => {
    await start();
    const { token } = await cluster.run(cluster.node('n1').node.members.createToken({ role: 'agent' }));
    const byToken = cluster.add('a1', { role: 'agent', joinToken: token });
    const bySecret = cluster.add('a2', { role: 'agent' });
    const { secret } = bySecret.options;
    for (const node of [byToken, bySecret]) {
      node.options = { ...node.options, dataDir: node.name };
      void node.start();
      await cluster.until(() => node.state === 'running' && node.node.readiness().ready, `${node.name} is here`);
      await cluster.run(node.close());
      expect(await stored(node)).toContain('cluster/agentKey');
      expect(await stored(node)).not.toContain(secret);
    }
    const { joinToken: _, ...rest } = byToken.options;
    byToken.options = rest;
    void byToken.start();
    await cluster.until(() => byToken.state === 'running' && byToken.node.readiness().ready, 'a1 is back');
    await cluster.run(byToken.node.put('a', '1'));
  });

  test('of the first release exchanges the secret on its disk for the key', async () => {
    await start();
    const one = cluster.add('a1', { role: 'agent' });
    one.options = { ...one.options, dataDir: 'a1' };
    const { secret, ...rest } = one.options;
    void one.start();
    await cluster.until(() => one.state === 'running', 'a1 has joined');
    await cluster.run(one.close());
    const store = await openMemoryStore({ disk: one.disk });
    store.node.set('cluster/agentKey', undefined);
    stageSecret(store, secret as string);
    let isCommitted = false;
    store.commit(true, () => (isCommitted = true));
    while (!isCommitted) {
      one.disk.release();
      await Promise.resolve();
    }
    await store.close();
    expect(await stored(one)).toContain(secret);
    one.options = rest;
    for (let starts = 0; starts < 2; starts++) {
      void one.start();
      await cluster.until(() => one.state === 'running' && one.node.readiness().ready, 'a1 is served');
      await cluster.run(one.close());
      expect(await stored(one)).not.toContain(secret);
    }
  });

  test('cannot become a member with the agent key, nor call as a client', async () => {
    await start();
    const { secret } = cluster.node('n1').options;
    for (const extra of [{ join: 'voter', role: 'voter' }, { role: 'voter' }, { client: true }]) {
      const refused: string[] = [];
      const transport = cluster.network.createTransport({
        address: 'x:1',
        credential: () => ({ agentKey: agentKeyOf(secret as string) }),
        wallTime: () => 0,
        handlers: {
          hello: () => strangerHello('x:1', extra),
          admit: () => ({ ok: true }),
          frame: () => undefined,
          peer: (event) => void (event.type === 'refused' && refused.push(`${event.by} ${event.code}`)),
        },
      });
      transport.connect('n1:1');
      await cluster.until(() => refused.length > 0, 'it is refused');
      expect(refused).toEqual(['them ERR_FORBIDDEN']);
      await transport.close();
    }
  });

  test('does not stop a node that joins with a token and asks the agent first', async () => {
    await start();
    const one = await agent('a1');
    const { token } = await cluster.run(cluster.node('n1').node.members.createToken({ role: 'learner' }));
    const joiner = cluster.add('n4', { role: 'learner', joinToken: token });
    joiner.options = { ...joiner.options, join: [one.address] };
    cluster.network.cut(joiner.address, 'n1:1');
    void joiner.start();
    // The refusal is not final, because the node may have been given addresses of members as well.
    await cluster.advance(10_000);
    expect([joiner.state, joiner.failure]).toEqual(['starting', null]);
    joiner.crash();
    joiner.options = { ...joiner.options, join: [one.address, 'n2:1'] };
    void joiner.start();
    await cluster.until(() => joiner.state === 'running', 'n4 has joined');
  });

  test('reports at once that there is no member', async () => {
    await start();
    const one = await agent('a1');
    for (const name of ['n1', 'n2', 'n3']) cluster.node(name).crash();
    await cluster.until(() => !one.node.readiness().ready, 'nobody serves it');
    await expect(cluster.run(one.node.put('a', '1'))).rejects.toMatchObject({ code: 'ERR_NO_LEADER', outcome: 'none' });
  });
});
