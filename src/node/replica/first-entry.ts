/**
 * The first log entries of a cluster, which each initial member writes locally, without an
 * election (docs/adr/README.md#d13).
 *
 * Entry 1 is the member map that all first members agreed on, as a configuration. Its bytes are the
 * same on every first member, and it counts as committed.
 *
 * Behind it lies one `upgrade` command for each feature level above `FIRST_FEATURE_LEVEL`, up
 * to the level that all first members support. These entries are not committed: the first leader
 * commits them with the first entry of its own term, before any command of a caller. First members
 * may therefore disagree on the level, as when one was restarted with another version meanwhile:
 * the longer log begins with the shorter one, which is what Raft knows how to handle.
 */
import { encodeCommand } from '../../machine/command.ts';
import { FEATURE_LEVEL, FIRST_FEATURE_LEVEL } from '../../machine/feature-level.ts';
import { encodeConfiguration } from '../../raft/configuration.ts';
import { GROUP, type Configuration, type Entry, type NodeId } from '../../raft/types.ts';
import type { MemberRecord } from '../../machine/types.ts';
import type { ReplicaStore } from '../../storage/types.ts';

export interface FirstMembers {
  readonly clusterId: string;
  /** Sorted by name: the same everywhere. */
  readonly members: readonly MemberRecord[];
  /** Supported by all of them. Absent: `FIRST_FEATURE_LEVEL`. */
  readonly featureLevel?: number;
}

/**
 * Stages the first entries and the state that goes with them, for the next synced commit. For a
 * store with an empty log only.
 */
export function stageFirstEntries(store: ReplicaStore, first: FirstMembers): void {
  const { log } = store;
  const voters: NodeId[] = first.members.map((member) => member.id);
  const configuration: Configuration = {
    voters,
    votersOutgoing: [],
    learners: [],
    learnersNext: [],
    autoLeave: false,
    context: {
      clusterId: first.clusterId,
      members: first.members.map(({ id, name, peerId, address }) => ({ id, name, peerId, address })),
    },
  };
  const entry: Entry = { index: 1, term: 1, kind: 'config', data: encodeConfiguration(configuration) };
  const before: Configuration = { voters: [], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
  log.append([entry, ...upgradeEntries(first.featureLevel ?? FIRST_FEATURE_LEVEL)]);
  log.setHardState({ term: 1, vote: null, commit: 1 });
  log.setConfigurations([
    { index: 0, configuration: before },
    { index: 1, configuration },
  ]);
}

/**
 * Entry 2 for the first level above `FIRST_FEATURE_LEVEL`, entry 3 for the next one, and so on.
 */
function upgradeEntries(featureLevel: number): Entry[] {
  const entries: Entry[] = [];
  for (let level = FIRST_FEATURE_LEVEL + 1; level <= Math.min(featureLevel, FEATURE_LEVEL); level++) {
    const data = encodeCommand({
      version: 1,
      group: GROUP,
      time: 0,
      principal: null,
      authRevision: 0,
      once: null,
      operation: { type: 'upgrade', level },
    });
    entries.push({ index: entries.length + 2, term: 1, kind: 'command', data });
  }
  return entries;
}
