/** Scenarios about instances that start and stop, and callers that have to find them. */
import type { OrderService } from '../shards/order-service.ts';
import { firstShard, type Scenario } from './story.ts';

const TTL_MS = 2000;

export const rollingUpdateMovesOnce: Scenario = {
  name: 'rolling-update-moves-once',
  situation: 'twelve instances of version 1 are replaced by version 2 one after the other, the new instance first',
  expectation: 'each of 256 shards is handed over 1.2 times at most, and in the end each new instance has its share',
  shards: 256,
  async play(story) {
    const names = Array.from({ length: 12 }, (_, i) => `shop-${i + 1}`);
    const old = names.map((name) => story.join(name, { version: '1', ttl: 10_000 }));
    await story.run(Promise.all(old.map(({ joined }) => joined)));
    await story.settled(...old.map(({ service }) => service));
    const before = story.starts.length;
    const replaced: OrderService[] = [];
    for (const { service } of old) {
      replaced.push(await story.instance(`${service.process.name}-new`, { version: '2', ttl: 10_000 }));
      // Every second old instance stops before its successor has settled.
      await story.advance(replaced.length % 2 === 0 ? 4000 : 1000);
      await story.run(service.process.client.close());
      service.process.kill();
    }
    await story.until(() => {
      const loads = story.loads();
      return story.isSettled(...replaced) && loads.every((load) => load === 21 || load === 22);
    }, 'each new instance has its share');
    const handoffs = (story.starts.length - before) / story.shards;
    story.demand(handoffs <= 1.2, `each shard was handed over ${handoffs.toFixed(2)} times`);
    return `each shard was handed over ${handoffs.toFixed(2)} times`;
  },
};

export const flappingInstance: Scenario = {
  name: 'flapping-instance',
  situation: 'beside three steady instances a fourth one joins and dies six times, after 1 s and after 5 s in turn',
  expectation: 'a short visit moves no shard; a longer one moves the share of the instance, there and back',
  async play(story) {
    const steady = [await story.instance('a'), await story.instance('b'), await story.instance('c')];
    await story.settled(...steady);
    const moved: number[] = [];
    for (let i = 0; i < 6; i++) {
      const before = story.starts.length;
      const flapping = await story.instance('flapping');
      await story.advance(i % 2 === 0 ? 1000 : 5000);
      flapping.process.kill();
      await story.until(() => story.isSettled(...steady), 'the steady instances have all shards');
      moved.push(story.starts.length - before);
    }
    const share = story.shards / 4;
    const isRight = moved.every((count, i) => count === (i % 2 === 0 ? 0 : 2 * share));
    story.demand(isRight, `the visits moved ${moved.join(', ')} shards`);
    return `the visits moved ${moved.join(', ')} of ${story.shards} shards`;
  },
};

export const poisonShard: Scenario = {
  name: 'poison-shard',
  situation: 'one shard kills each process that begins to work on it; the processes start again after 200 ms',
  expectation:
    'after three deaths the shard waits, longer each time; of the other shards, only those wait that were always beside it',
  async play(story) {
    const POISON = 13;
    const deaths: number[] = [];
    const running = new Map<string, OrderService>();
    const start = (name: string): void => {
      const { service, joined } = story.join(name, {
        ttl: TTL_MS,
        acquired: ({ number }) => {
          if (number !== POISON) return;
          deaths.push(story.cluster.now);
          running.delete(name);
          service.process.kill();
          story.cluster.time.schedule(200, () => start(name));
        },
      });
      running.set(name, service);
      void joined;
    };
    for (const name of ['a', 'b', 'c', 'd']) start(name);
    await story.advance(60_000);
    const pauses = deaths.slice(1).map((at, i) => Math.round((at - (deaths[i] ?? 0)) / 1000));
    const served = [...running.values()].reduce((sum, { instance }) => sum + (instance?.owned.length ?? 0), 0);
    story.demand(deaths.length >= 3 && deaths.length <= 6, `the shard killed ${deaths.length} processes in a minute`);
    story.demand(served >= story.shards - 4, `only ${served} shards are served`);
    return `${deaths.length} deaths in a minute, with ${pauses.join(', ')} s between them; ${served} other shards are served`;
  },
};

export const twelveStartAtOnce: Scenario = {
  name: 'twelve-start-at-once',
  situation: 'twelve instances join a new space at the same time',
  expectation: 'after a second each has its share of 256 shards, and each shard was granted once',
  shards: 256,
  async play(story) {
    const joins = Array.from({ length: 12 }, (_, i) => story.join(`shop-${i + 1}`));
    const began = story.cluster.now;
    await story.run(Promise.all(joins.map(({ joined }) => joined)));
    await story.settled(...joins.map(({ service }) => service));
    const tookMs = Math.round(story.cluster.now - began);
    const loads = story.loads();
    story.demand(
      loads.every((load) => load === 21 || load === 22),
      `the loads are ${loads.join(', ')}`,
    );
    story.demand(story.starts.length === story.shards, `${story.starts.length} ownerships began`);
    story.demand(tookMs < 1500, `it took ${tookMs} ms`);
    return `${Math.min(...loads)} or ${Math.max(...loads)} shards each, ${tookMs} ms after the first join`;
  },
};

export const allGoneAndBack: Scenario = {
  name: 'all-gone-and-back',
  situation: 'four instances die at once, and return under their names when the space is empty',
  expectation: 'each shard has an owner again, mostly the same one, with a larger token',
  async play(story) {
    const names = ['a', 'b', 'c', 'd'];
    const first = names.map((name) => story.join(name));
    await story.run(Promise.all(first.map(({ joined }) => joined)));
    await story.settled(...first.map(({ service }) => service));
    const owners = story.space.shards.map((_, shard) => story.ownerOf(shard));
    const last = Math.max(...story.space.shards.map(({ token }) => token));
    for (const { service } of first) service.process.kill();
    await story.until(() => story.space.instances.size === 0, 'the space is empty', TTL_MS + 1000);
    story.demand(
      story.space.shards.every(({ owner }) => owner === 0),
      'a dead instance owns a shard',
    );
    const second = names.map((name) => story.join(name));
    await story.run(Promise.all(second.map(({ joined }) => joined)));
    await story.settled(...second.map(({ service }) => service));
    const same = owners.filter((owner, shard) => owner === story.ownerOf(shard)).length;
    story.demand(
      story.space.shards.every(({ token }) => token > last),
      'a token is not larger than before',
    );
    story.demand(same >= 0.9 * story.shards, `only ${same} shards have the same owner`);
    return `${same} of ${story.shards} shards have the owner of before`;
  },
};

export const staleMapIsCorrected: Scenario = {
  name: 'stale-map-is-corrected',
  situation: 'a caller follows the shard map at a node that is cut off, and routes a call to the previous owner',
  expectation: 'the previous owner refuses the call without an effect, and the next owner answers it, once',
  async play(story) {
    const { cluster } = story;
    const options = { ttl: 10_000 };
    const [first, second] = [await story.instance('first', options), await story.instance('second', options)];
    await story.settled(first, second);
    const { number, token } = firstShard(first);
    const key = story.keyOf(number);
    // A caller that streams the map from a follower.
    let caller = story.process('caller');
    await story.run(story.calls.call(caller, key, 5000));
    while (caller.mapSource === cluster.leader?.name) {
      caller = story.process('caller');
      await story.run(story.calls.call(caller, key, 5000));
    }
    const lagging = caller.mapSource ?? '';
    const others = cluster.nodes.map(({ name }) => name).filter((name) => name !== lagging);
    cluster.partition([lagging], others);
    await story.run(story.operator.client.shards('orders').move(number, 'second'));
    await story.until(() => story.nextStart(number, token) !== undefined, 'the next owner begins');
    const response = await story.run(story.calls.call(caller, key, 10_000));
    const corrected = story.marks.get('a stale shard map is corrected') ?? 0;
    story.demand(response?.status === 200, `the call ends with ${response?.status}`);
    story.demand(corrected === 1, 'the map of the caller was not outdated');
    cluster.heal();
    return 'one refusal, then one answer';
  },
};
