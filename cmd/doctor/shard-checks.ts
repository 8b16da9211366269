/** The checks of `kvorum doctor` for instances of shard spaces. */
import type { FailingInstance } from '../../src/api/shard-failures.ts';
import { clashKeys, clashMessage } from '../../src/base/kit-prefix.ts';
import { KvorumError } from '../../src/errors.ts';
import { callJson, type Connection } from '../requests/client.ts';
import { readFailing } from '../shards/shard-failures.ts';
import type { Finding, NodeReport } from './checks.ts';
import { manual } from './manual.ts';

/** Most spaces, and most instances of a space, that are named. */
const MAX_SPACES = 20;
const MAX_INSTANCES = 5;

/** The metrics name the instances. The reasons need the permission to read the space. */
export async function checkShards(connection: Connection, nodes: readonly NodeReport[]): Promise<Finding[]> {
  const node = newestOf(nodes);
  const samples = node?.metrics!.labels('kvorum_shard_instance_failing') ?? [];
  const spaces = [...new Set(samples.map(({ space = '' }) => space))].slice(0, MAX_SPACES);
  const help = `fix the cause; the instance returns automatically: ${manual('Failing instances', 'coordinate/sharding.md')}`;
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

/** Finds spaces in which both a service and plain instances run. */
export async function checkClashes(connection: Connection, nodes: readonly NodeReport[]): Promise<Finding[]> {
  const node = newestOf(nodes);
  const spaces = new Set(node?.metrics!.labels('kvorum_shard_instances').map(({ space = '' }) => space));
  const findings: Finding[] = [];
  for (const space of spaces) {
    const query = { prefix: clashKeys(space).mark, consistency: 'stale' };
    try {
      const found = await callJson(
        { ...connection, endpoints: [node!.endpoint] },
        { method: 'GET', path: '/v1/kv', query },
      );
      if ((found as { readonly count: number }).count === 0) continue;
      findings.push({
        check: 'shards',
        level: 'warn',
        message: clashMessage(space),
        help: manual('Names of spaces', 'coordinate/sharding.md'),
      });
    } catch (error) {
      // Other checks report a node that does not answer.
      if (!KvorumError.is(error)) throw error;
      if (error.code !== 'ERR_FORBIDDEN') break;
    }
  }
  return findings;
}

function newestOf(nodes: readonly NodeReport[]): NodeReport | undefined {
  const [node] = nodes
    .filter(({ metrics }) => metrics !== null)
    .toSorted((a, b) => b.metrics!.max('kvorum_raft_applied_index')! - a.metrics!.max('kvorum_raft_applied_index')!);
  return node;
}
