/** Opens the replica of a node, and connects its events to the parts that are created after it. */
import type { SoftState } from '../raft/types.ts';
import type { PeerPortOptions } from './peer-port.ts';
import type { Loop } from './replica/loop.ts';
import { raftOptions } from './replica/raft-options.ts';
import { StateTrust } from './replica/repair/state-trust.ts';
import { Replica } from './replica/replica.ts';

export interface OpenReplicaOptions extends Pick<PeerPortOptions, 'joined' | 'parts' | 'runtime' | 'staged'> {
  readonly clusterId: string;
  readonly loop: Loop;
}

export function openReplica(options: OpenReplicaOptions): Promise<Replica> {
  const { clusterId, joined, loop, parts, runtime } = options;
  const { clock, env, identity, store, transport } = runtime;
  const { limits, logger, name, timing, tracer } = runtime.options;
  // A mark can be set in the middle of a turn, whose writes belong together.
  const staged = (): void => env.soon(options.staged);
  return Replica.open({
    trust: new StateTrust({ name, logger, records: store.node, wallTime: () => env.wallTime(), staged }),
    tracer,
    env,
    wallTime: () => clock.now(),
    id: identity.id,
    clusterId,
    bootEpoch: identity.bootEpoch,
    store: store,
    raft: raftOptions(timing, limits),
    limits,
    budget: runtime.budget,
    name,
    heapBytes: runtime.platform.heapBytes ?? Infinity,
    warn: (message) => logger.warn({}, message),
    slicing: runtime.platform.slicing,
    send: (to, channel, parts) => transport.send(to, channel, parts),
    wake: () => loop.wake(),
    beforeInput: () => loop.catchUp(),
    softStateChanged: (state) => reportLeader(options, state),
    syncMs: () => joined()?.hosts.meter.syncMs ?? 0,
    heartbeatSent: (to, round) => joined()?.hosts.meter.heartbeatSent(to, round),
    heartbeatAnswered: (from, round) => joined()?.hosts.meter.heartbeatAnswered(from, round),
    applied: (effects, now) => {
      joined()?.services.applied(effects, now);
      joined()?.inspector.recorder.applied(effects);
    },
    entryApplied: (machine) => {
      joined()?.comparison.entryApplied(machine);
      joined()?.stateClockOffset.entryApplied();
    },
    isDisputed: () =>
      joined()?.comparison.isDisputed((id) => joined()?.repairer.trustLevelOf(id) === 'trusted') === true,
    repairFailed: (error) => joined()?.repairer.failed(error),
    stateReplaced: () => {
      for (const part of parts()) part.stateReplaced?.();
    },
    configurationChanged: () => {
      for (const part of parts()) part.configurationChanged?.();
    },
    failed: (error) => loop.fail(error),
    createCore: runtime.platform.createCore,
  });
}

function reportLeader({ joined, runtime }: OpenReplicaOptions, { role, leader }: SoftState): void {
  const { logger, name } = runtime.options;
  const members = joined()?.replica.machine.members ?? [];
  logger.info(
    { node: name, role, leader: members.find(({ id }) => id === leader)?.name ?? leader },
    leader === null ? 'no leader is known' : 'a leader is known',
  );
  joined()?.inspector.recorder.leaderChanged(leader);
  joined()?.discovery.changed();
}
