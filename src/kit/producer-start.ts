/**
 * A producer is a process that only gives work to a service. It joins nothing, so nothing waits for
 * it when it is frozen or gone. With a database, its start does not need the cluster.
 */
import { within } from '../base/environment.ts';
import { invalidArgument, KvorumError } from '../errors.ts';
import { checkDatabaseLayout } from './cells/database-layout.ts';
import { isOnCluster } from './cells/service-space.ts';
import { ProducerClock } from './producer-clock.ts';
import type { ServiceConnection } from './service-connection.ts';
import type { StartOptions } from './service-options.ts';
import type { ServiceParts } from './service-parts.ts';

/** Time for which the start waits for a cell. The other cells can take work without it. */
const CELL_MS = 1000;
/** Time for which the start waits for the clock of the cluster, which may be down. */
const CLOCK_MS = 50;

/** Throws ERR_INVALID_ARGUMENT if the service is set up for more than a producer does. */
export function checkProducer({ home }: ServiceParts, { hasOwnNode }: ServiceConnection, options: StartOptions): void {
  if (hasOwnNode) {
    throw invalidArgument('cluster', 'a producer needs the endpoints of its service in the option `cluster`');
  }
  if (home.hasWork()) throw workOfProducer();
  for (const option of ['address', 'weight'] as const) {
    if (options[option] !== undefined)
      throw invalidArgument(option, `a producer is not registered, so it has no option ${option}`);
  }
}

export function workOfProducer(): KvorumError {
  return invalidArgument(
    'producer',
    "a producer runs no flows and handlers: name a flow by its contract, { name: 'checkout' }",
  );
}

/** `repeat` calls a step again while the cluster does not answer. */
export async function startProducer(
  parts: ServiceParts,
  repeat: (step: () => Promise<void>) => Promise<void>,
): Promise<void> {
  const { cells, home, settings, topicCheck } = parts;
  const { database, environment, service } = home.context;
  const clock = new ProducerClock(environment, () => home.context.client);
  parts.producerClock = clock;
  const reading = clock.read();
  // The instances would never see work that goes to another layout than theirs.
  let usesOneCluster = false;
  if (database !== null) {
    await database.createTables();
    usesOneCluster = !(await checkDatabaseLayout(home.context));
  } else if (cells.length === 1) {
    await repeat(() => topicCheck.start(home.context, home.catalogue.names));
  } else {
    const answers = cells.map(async ({ context }) => {
      if (await isOnCluster(context.client, service)) usesOneCluster = true;
    });
    await within(environment, CELL_MS, Promise.allSettled(answers));
  }
  if (usesOneCluster) {
    const message = `this producer has cells, but ${service} has not started on them: start a worker on the cells first`;
    throw new KvorumError('ERR_CONFIG', message, { details: { option: 'cluster' } });
  }
  // These parts call the cluster only if the program has declared settings, caches or topics.
  for (const part of [settings, ...cells.flatMap(({ caches, catalogue }) => [caches, catalogue])]) {
    await repeat(() => part.start());
  }
  await within(environment, CLOCK_MS, reading);
}
