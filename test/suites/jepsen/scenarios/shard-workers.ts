import { connect } from '../../../../src/client/index.ts';
import { PostgresServer } from '../../../support/processes/postgres.ts';
import { canRun } from '../../../support/needs.ts';
import { SHARDS, ShardRun } from '../shards/run.ts';
import { DEFECTS } from '../shards/worker-process.ts';
import type { Scenario } from './scenario.ts';
import { everywhere } from './scenario.ts';

const DEFAULT_SECONDS = 60;
const WORKERS = 12;
/**
 * Number of workers in a run that is shorter than the default. The start of a worker takes a second
 * of processor time.
 */
const FEW_WORKERS = 5;

/** Work sharding with real processes and databases: docs/coordinate/sharding.md. */
export const shardWorkers: Scenario = {
  number: 21,
  name: 'shard-workers',
  about:
    `${WORKERS} workers of an order service divide ${SHARDS} shards, and callers send requests; workers are killed, ` +
    'paused, restarted, replaced and updated, and nodes of the cluster killed and restarted',
  defects: DEFECTS,
  probe: everywhere,
  async run(stage) {
    const server = canRun('postgres') ? await PostgresServer.start() : null;
    const client = connect(stage.lab.nodes.map(({ url }) => url));
    const seconds = stage.seconds ?? DEFAULT_SECONDS;
    const run = new ShardRun(stage, client, {
      workers: seconds < DEFAULT_SECONDS ? FEW_WORKERS : WORKERS,
      seconds,
      defects: DEFECTS.filter((defect) => stage.defects.includes(defect)),
      postgresUrl: server?.url ?? null,
    });
    try {
      await run.play();
    } finally {
      await run.close();
      await client.close();
      await server?.stop();
    }
  },
};
