/** Command line of the soak test: gRPC clients stay connected while the leader is killed. */
import { parseArgs } from 'node:util';

import { Cluster } from '../support/processes/node-cluster.ts';
import { DEFECTS, isDefect } from './soak/defects.ts';
import { runSoak, type SoakOptions } from './soak/soak-run.ts';

const HELP = `node test/etcd/soak.ts [options]

  --minutes <n>   length of the run (default 2)
  --round <s>     length of a round; each round kills the leader once (default 30)
  --rate <n>      operations a second (default 20)
  --watches <n>   open watches (default 3000)
  --seed <n>      seed of the operations (default 1)
  --defect <name> falsify some answers, so that the run must fail:
                  ${DEFECTS.join(', ')}
  --help          show this text

Exit code: 0 if all checks pass, 1 if one fails, 2 for wrong options.`;

/** Returns null if help was asked for. */
function readOptions(): SoakOptions | null {
  const { values } = parseArgs({
    options: {
      minutes: { type: 'string', default: '2' },
      round: { type: 'string', default: '30' },
      rate: { type: 'string', default: '20' },
      watches: { type: 'string', default: '3000' },
      seed: { type: 'string', default: '1' },
      defect: { type: 'string' },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) return null;
  const positive = (name: 'minutes' | 'round' | 'rate' | 'watches' | 'seed'): number => {
    const value = Number(values[name]);
    if (Number.isFinite(value) && value > 0) return value;
    throw new Error(`--${name} must be a number above 0, not ${JSON.stringify(values[name])}`);
  };
  const { defect = null } = values;
  if (defect !== null && !isDefect(defect)) {
    throw new Error(`--defect must be one of ${DEFECTS.join(', ')}, not ${JSON.stringify(defect)}`);
  }
  return {
    durationMs: positive('minutes') * 60_000,
    roundMs: positive('round') * 1000,
    rate: positive('rate'),
    watches: Math.ceil(positive('watches')),
    seed: positive('seed'),
    defect,
  };
}

async function main(options: SoakOptions): Promise<number> {
  const cluster = await Cluster.create();
  try {
    await cluster.startAll();
    await runSoak(cluster, options, console.log);
    return 0;
  } catch (error) {
    console.log(`${cluster.logTails()}\nFAILED: ${(error as Error).message}`);
    return 1;
  } finally {
    await cluster.destroy();
  }
}

try {
  const options = readOptions();
  if (options === null) console.log(HELP);
  else process.exit(await main(options));
} catch (error) {
  console.error((error as Error).message);
  process.exitCode = 2;
}
