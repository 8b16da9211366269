/** The check of `kvorum doctor` for instances of shard spaces that cannot work. */
import type { FailingInstance } from '../../src/api/shard-failures.ts';
import type { Connection } from '../requests/client.ts';
import { readFailing } from '../shards/shard-failures.ts';
import type { Finding, NodeReport } from './checks.ts';
import { manual } from './manual.ts';

/** Most spaces, and most instances of a space, that are named. */
const MAX_SPACES = 20;
const MAX_INSTANCES = 5;

/** The metrics name the instances. The reasons need the permission to read the space. */
export async function checkShards(connection: Connection, nodes: readonly NodeReport[]): Promise<Finding[]> {
  const [node] = nodes
    .filter(({ metrics }) => metrics !== null)
    .toSorted((a, b) => b.metrics!.max('kvorum_raft_applied_index')! - a.metrics!.max('kvorum_raft_applied_index')!);
  const samples = node?.metrics!.labels('kvorum_shard_instance_failing') ?? [];
  const spaces = [...new Set(samples.map(({ space = '' }) => space))].slice(0, MAX_SPACES);
  const help = `mend the cause; the instance returns by itself: ${manual('Failing instances', 'sharding.md')}`;
  return await Promise.all(
    spaces.map(async (space) => {
      const failing = samples.filter((sample) => sample['space'] === space);
      const records = await readFailing({ ...connection, endpoints: [node!.endpoint] }, space, true).catch(
        (): FailingInstance[] => [],
      );
      const named = failing.slice(0, MAX_INSTANCES).map(({ name, state, cause }) => {
        const reason = records.find((record) => record.name === name)?.reason ?? cause;
        return `${name} ${state === 'withdrawn' ? 'has withdrawn' : 'fails and keeps its shards'} (${reason})`;
      });
      const more = failing.length > MAX_INSTANCES ? [`${failing.length - MAX_INSTANCES} more`] : [];
      return { check: 'shards', level: 'warn', message: `${space}: ${[...named, ...more].join('; ')}`, help } as const;
    }),
  );
}
