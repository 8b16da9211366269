/**
 * A follower that was away while the log it needs was compacted gets a snapshot, and does not
 * disturb the cluster.
 */
import { expect, test } from 'vitest';

import { IS_THOROUGH } from '../support/seed.ts';
import { Cluster, NO_ELECTION } from '../support/processes/node-cluster.ts';
import { inParallel, Load } from './load.ts';
import { until } from '../../src/lab/until.ts';

const WRITES = IS_THOROUGH ? 100_000 : 10_000;
/** Each is written five times, so that a snapshot is smaller than the log that it replaces. */
const KEYS = WRITES / 5;
/** All writes together exceed the kept log many times. */
const PADDING = 'x'.repeat(8_000_000 / WRITES);

test(
  `a follower that has missed ${WRITES} writes installs a snapshot during further writes, without a new term`,
  { timeout: 300_000 },
  async () => {
    const cluster = await Cluster.start({ args: ['--log-keep-bytes', '1MiB', ...NO_ELECTION] });
    const leader = await cluster.leader();
    const [away, other] = await cluster.followers();
    if (away === undefined || other === undefined) throw new Error('a cluster of three has two followers');
    await leader.api.put('before', 'x');
    await until(async () => (await away.api.metric('kvorum_kv_keys')) === 1, { what: 'replication' });
    const lastIndex = await away.api.metric('kvorum_raft_last_index');
    await away.kill('SIGKILL');

    const numbers = Array.from({ length: WRITES }, (_, number) => number);
    await inParallel(numbers, 128, async (number) => {
      const through = number % 2 === 0 ? leader : other;
      const answer = await through.api.put(`key/${number % KEYS}`, `value ${number} ${PADDING}`);
      if (answer.status !== 200) throw new Error(`${number}: ${answer.status} ${answer.body.toString()}`);
    });
    await until(async () => (await leader.api.metric('kvorum_raft_first_index')) > lastIndex + 1, {
      what: 'compaction beyond what the follower has',
    });

    const { term } = await leader.api.cluster();
    const load = new Load({ target: (n) => (n % 2 === 0 ? leader : other).api, writers: 8, prefix: 'meanwhile/' });
    const writesBefore = load.acknowledged.size;
    await away.restart();
    await until(
      async () => {
        const [mine, theirs] = [await away.api.cluster(), await leader.api.cluster()];
        return theirs.revision - mine.revision < 1000;
      },
      { what: 'the follower catches up while writes go on', explain: () => cluster.logTails() },
    );
    expect(load.acknowledged.size).toBeGreaterThan(writesBefore);
    await load.stop();
    expect([...load.statuses.keys()]).toEqual([200]);

    // Proves the snapshot: the log begins after every entry that the follower had before.
    expect(await away.api.metric('kvorum_raft_first_index')).toBeGreaterThan(lastIndex + 1);
    for (const node of cluster.nodes)
      expect([node.name, (await node.api.cluster()).term], cluster.logTails()).toEqual([node.name, term]);
    expect((await leader.api.cluster()).leader).toBe(leader.name);

    const { revision } = await leader.api.cluster();
    await until(async () => (await away.api.cluster()).revision >= revision, {
      what: 'the last entries',
    });
    const collect = async (node: typeof away): Promise<Map<string, string>> => {
      const found = new Map<string, string>();
      for await (const { key, value, modRevision } of node.api.list('', { consistency: 'stale' })) {
        found.set(key, `${modRevision} ${value}`);
      }
      return found;
    };
    const [mine, theirs] = [await collect(away), await collect(leader)];
    expect(mine.size).toBe(KEYS + 1 + load.acknowledged.size);
    expect([...mine].filter(([key, value]) => theirs.get(key) !== value)).toEqual([]);
    expect(theirs.size).toBe(mine.size);
  },
);
