/**
 * Histories of a fleet that scales, deploys and loses instances under load. All calls must be
 * linearizable, and after each event the wanted votes must be with running instances. Two of
 * three seeds have `ephemeral` and backups, and also scale to one and to zero. Half of these resume
 * automatically. An outside service must keep its locks, leases, watches, entities and runs.
 */
import assert from 'node:assert/strict';
import { check, type Operation } from '../../../src/checker/index.ts';
import { createClient } from '../../../src/client/client.ts';
import { text } from '../../../src/client/codec.ts';
import type { Lock } from '../../../src/client/index.ts';
import { KvorumError, messageOf } from '../../../src/errors.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { SimTransport } from '../../../src/testing/sim-transport.ts';
import { BUCKET } from '../../node/backup/simulated-bucket.ts';
import { FleetCustomer } from './fleet-customer.ts';
import { FLEET_EVENTS, type FleetEvent, type FleetEventName } from './fleet-events.ts';
import { FleetWorld } from './fleet-world.ts';
import { isReady } from './life-world.ts';

const EVENTS_OF_A_HISTORY = 8;
const CALL_EVERY_MS = 250;
/** Each key gets few calls, so that a lost write is seldom overwritten before the last reads. */
const CALLS_OF_A_KEY = 6;
/** A member that has been cut off several times waits up to ten minutes for its vote. */
const SETTLE_MS = 660_000;

/** Plays a history, and resolves with the rules that it has broken. `events`: default, drawn. */
export async function playFleet(
  seed: number,
  log?: (line: string) => void,
  events?: readonly FleetEventName[],
): Promise<readonly string[]> {
  // With a short log, new instances get a snapshot.
  const limits = seed % 4 < 2 ? { logKeepBytes: 16_384 } : {};
  const backup = {
    to: BUCKET,
    every: seed % 5 === 0 ? '5s' : '1h',
    keep: 2,
    ...(seed % 3 === 0 && { resume: true }),
  } as const;
  const ephemeral = seed % 3 === 1 ? {} : { ephemeral: true, backup };
  const world = new FleetWorld(seed, { voters: seed % 2 === 0 ? 3 : 5, limits, ...ephemeral }, log);
  world.bucket.delayMs = () => world.random.pick([5, 20, 100, 600]);
  const played: FleetEventName[] = [];
  const faults = new Set<string>();
  const customer = seed % 3 === 1 ? null : new FleetCustomer(world);
  try {
    await world.begin(world.random.between(3, 7));
    if (customer !== null) await world.cluster.run(customer.start());
    const history = startCalls(world, faults);
    while (played.length < (events?.length ?? EVENTS_OF_A_HISTORY)) {
      const name = events?.[played.length] ?? drawEvent(world);
      played.push(name);
      world.log(`${name}, with ${world.instances.length} instances and ${world.options.voters} wanted voters`);
      await playEvent(world, FLEET_EVENTS[name]);
    }
    await checkHistory(world, history);
    await customer?.check();
    return [...faults, ...(customer?.faults ?? [])];
  } catch (error) {
    return [`${messageOf(error)} (after ${played.join(', ')})`, ...faults, ...(customer?.faults ?? [])];
  } finally {
    world.cluster.close();
  }
}

function drawEvent(world: FleetWorld): FleetEventName {
  if (world.random.chance(world.instances.length > 8 ? 0.5 : 0.1)) return 'scale';
  if (world.resumes && world.random.chance(0.3)) return 'interruptResumptions';
  const all = Object.entries(FLEET_EVENTS) as [FleetEventName, FleetEvent][];
  const fitting = all.filter(([, event]) => world.instances.length >= 3 || event.isForAnySize === true);
  return world.random.pick(fitting.filter(([, event]) => event.isPossible?.(world) ?? true))[0];
}

async function playEvent(world: FleetWorld, event: FleetEvent): Promise<void> {
  const lost: string[] = [];
  for (const instance of event.isOrderly === true ? world.instances : []) {
    const { starts } = instance;
    const { signal } = await lockAt(world, instance);
    signal.addEventListener('abort', () => {
      if (world.instances.includes(instance) && instance.starts === starts) lost.push(instance.name);
    });
  }
  await event.play(world);
  await world.ended();
  await world.ready();
  await world.settle(SETTLE_MS);
  assert.deepEqual(lost, [], 'running instances have lost their locks');
}

function lockAt({ cluster, random }: FleetWorld, instance: SimNode): Promise<Lock> {
  const { time } = cluster;
  const client = createClient([new SimTransport(instance)], text, {
    environment: { now: () => time.now, random: () => random.float(), after: (ms, task) => time.schedule(ms, task) },
  });
  return cluster.run(client.lock(`${instance.name}/${time.now}`, { ttl: '5s' }));
}

/** Calls random instances from now on. An open call counts as one without an answer. */
function startCalls(world: FleetWorld, faults: Set<string>): Operation[] {
  const { time } = world.cluster;
  const random = world.random.fork();
  const history: Operation[] = [];
  const call = (): void => {
    time.schedule(CALL_EVERY_MS * 2 * random.float(), call);
    const serving = world.instances.filter(isReady).map(({ node }) => node.clusterId);
    if (new Set(serving).size > 1) faults.add('two clusters serve at the same time');
    if (world.instances.length === 0) return;
    const client = history.length;
    const [key, input] = [`key/${Math.floor(client / CALLS_OF_A_KEY)}`, random.chance(0.5) ? String(client) : null];
    const open = { client, op: input === null ? 'get' : 'put', key, input, output: null, call: time.now, return: null };
    history.push(open);
    random
      .pick(world.instances)
      .call(async (node) =>
        input === null ? textOf((await node.get(key)).entry) : node.put(key, input).then(() => null),
      )
      .then(
        (output) => {
          history[client] = { ...open, output, return: time.now };
          if (input !== null && world.bucket.isFinal) faults.add('a write was acknowledged after the final backup');
        },
        (error: unknown) => {
          if (KvorumError.is(error) && error.outcome === 'none')
            history[client] = { ...open, fail: true, return: time.now };
        },
      );
  };
  call();
  return history;
}

async function checkHistory({ cluster, instances }: FleetWorld, history: readonly Operation[]): Promise<void> {
  const reads = [...new Set(history.map(({ key }) => key))].map(async (key): Promise<Operation> => {
    const call = cluster.now;
    const { entry } = await instances[0]!.call((node) => node.get(key));
    return { client: key, op: 'get', key, input: null, output: textOf(entry), call, return: cluster.now };
  });
  const last = await cluster.run(Promise.all(reads));
  assert(
    last.some(({ output }) => output !== null),
    'nothing was written',
  );
  const { verdict, reason } = check([...history, ...last], { model: 'register' });
  assert.equal(verdict, 'ok', `the history is not linearizable: ${reason}`);
}

function textOf(entry: { readonly value: Uint8Array } | null): string | null {
  return entry === null ? null : Buffer.from(entry.value).toString();
}
