/**
 * OtherClusters records the members of other clusters that this member meets in handshakes.
 *
 * A successor need not be the rightful cluster. Suppose that somebody restores a backup on n3 by
 * mistake, while n1 and n2 go on. When n1 restarts, n2 has no leader, just as after a disaster. But
 * n2 has seen its cluster work beside that successor. So n2 *tolerates* the successor, and tells n1
 * in its Hello. This knowledge ends when all members are stopped: an operator who does that has
 * chosen the successor, and their machines may boot again by themselves.
 */
import { KvorumError } from '../../errors.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Store } from '../../storage/types.ts';
import type { Hello } from '../../transport/types.ts';
import type { ClusterMap } from '../records/cluster-map.ts';
import type { ResolvedOptions } from '../options/options.ts';
import { loadTolerated, MAX_TOLERATED, type StopMark } from '../records/stop-mark.ts';
import { hasServed, mayHaveLeader, relationOf, toleratedBy, type Relation } from './peer-standing.ts';

/** Time for which a handshake counts. A refused peer is dialled again within 5 s. */
const FRESH_MS = 15_000;
const MAX_SIGHTINGS = 100;

/** The last handshake with a member of another cluster. */
export interface Sighting {
  readonly id: NodeId;
  readonly name: string;
  readonly address: string;
  readonly clusterId: string;
  readonly relation: Relation;
  readonly mayHaveLeader: boolean;
  readonly atMs: number;
}

export class OtherClusters {
  readonly #now: () => number;
  #sightings: readonly Sighting[] = [];
  #tolerated: readonly string[];

  constructor(store: Store, now: () => number) {
    this.#now = now;
    this.#tolerated = loadTolerated(store);
  }

  get sightings(): readonly Sighting[] {
    return this.#sightings.filter(({ atMs }) => this.#now() - atMs < FRESH_MS);
  }

  /** Ids of the clusters for which this member does not stop. */
  get tolerated(): readonly string[] {
    return this.#tolerated;
  }

  /**
   * Members of the successors that are not tolerated. Nothing tells which of two siblings is the
   * later one, so a sibling counts only if it serves.
   */
  get successors(): readonly Sighting[] {
    return this.sightings
      .filter((other) => other.relation === 'successor' || (other.relation === 'sibling' && other.mayHaveLeader))
      .filter(({ clusterId }) => !this.#tolerated.includes(clusterId));
  }

  tolerate(clusterIds: readonly string[]): void {
    this.#tolerated = [...new Set([...this.#tolerated, ...clusterIds])].slice(-MAX_TOLERATED);
  }

  /** Takes the Hello of a member of any cluster, whether it is admitted or not. */
  met(hello: Hello, own: ClusterMap): void {
    const { id, name, address, clusterId } = hello;
    if (clusterId === own.clusterId) return this.tolerate(toleratedBy(hello));
    if (clusterId === null || !hasServed(hello)) return;
    const standing = { relation: relationOf(hello, own), mayHaveLeader: mayHaveLeader(hello) };
    const others = this.sightings.filter((sighting) => sighting.id !== id).slice(1 - MAX_SIGHTINGS);
    this.#sightings = [...others, { id, name, address, clusterId, ...standing, atMs: this.#now() }];
  }
}

/** Error of a member that would be a second cluster. `remedy`: how its own cluster goes on. */
export function secondCluster(name: string, { clusterId, address, reason }: StopMark, remedy: string): KvorumError {
  return new KvorumError(
    'ERR_WRONG_CLUSTER',
    `${name} does not serve, because two clusters would grant the same locks: ${reason}. ` +
      `To keep cluster ${clusterId}, move the data of ${name} aside, and start it with --join ${address}. ` +
      `To keep the cluster of ${name}, ${remedy}`,
    { details: { otherCluster: clusterId } },
  );
}

/** Error of a member with a stop mark. */
export function stoppedBy(mark: StopMark, { name, dataDir }: Pick<ResolvedOptions, 'name' | 'dataDir'>): KvorumError {
  const command = `kvorum recover --data-dir ${dataDir} --resume`;
  return secondCluster(name, mark, `stop the other cluster and move its data aside, then run \`${command}\``);
}
