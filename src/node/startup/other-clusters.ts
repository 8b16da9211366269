/**
 * OtherClusters records and reports the members of other clusters that this member meets.
 *
 * A successor need not be the rightful cluster. Suppose that somebody restores a backup on n3 by
 * mistake, while n1 and n2 go on. After a power failure they have no leader, just as after a
 * disaster. So a member stores that its cluster has worked beside that successor: it *tolerates*
 * the successor, and tells the other members in its Hello.
 */
import type { Registry } from 'prom-client';
import { LiveMetrics } from '../../base/live-metrics.ts';
import type { Hello } from '../../transport/types.ts';
import type { AddressRow } from '../peers/address-table.ts';
import { fieldsOf, mayHaveLeader } from '../peers/hello-fields.ts';
import type { PeerRuntime } from '../peers/peer-runtime.ts';
import type { ClusterMap } from '../records/cluster-map.ts';
import { descendsFrom, type Descent } from '../records/lineage.ts';
import { loadTolerated, stageTolerated } from '../records/stop-mark.ts';
import type { Replica } from '../replica/replica.ts';

/** Time for which a handshake counts. A refused peer is dialled again within 5 s. */
const FRESH_MS = 15_000;
const MAX_SIGHTINGS = 100;
const CONFIRM_TIMEOUT_MS = 2000;
const WARN_EVERY_MS = 600_000;

/**
 * A successor was restored or recovered from the state of its predecessor. Siblings have a common
 * predecessor, as after two restores of one backup.
 */
const RELATIONS = ['successor', 'predecessor', 'sibling', 'unrelated'] as const;

type Relation = (typeof RELATIONS)[number];

/** The last handshake with a member of another cluster. */
export interface Sighting extends Hello {
  readonly clusterId: string;
  readonly relation: Relation;
  readonly atMs: number;
}

export class OtherClusters {
  readonly #runtime: PeerRuntime;
  readonly #staged: () => void;
  #sightings: readonly Sighting[] = [];
  #isConfirming = false;
  #warnedMs = -Infinity;

  constructor(runtime: PeerRuntime, staged: () => void) {
    this.#runtime = runtime;
    this.#staged = staged;
  }

  /** Ids of the clusters for which this member does not stop. */
  get tolerated(): readonly string[] {
    return loadTolerated(this.#runtime.store);
  }

  /** Members of the clusters that have served, and are not tolerated. */
  get rivals(): readonly Sighting[] {
    return this.#fresh.filter((other) => !fieldsOf(other).firstStart && !this.tolerated.includes(other.clusterId));
  }

  /** Nothing tells which of two siblings is the later one, so a sibling counts if it serves. */
  get successor(): Sighting | undefined {
    return this.rivals.find(
      (one) => one.relation === 'successor' || (one.relation === 'sibling' && mayHaveLeader(one)),
    );
  }

  get #fresh(): readonly Sighting[] {
    return this.#sightings.filter(({ atMs }) => this.#runtime.env.now() - atMs < FRESH_MS);
  }

  /** No start ends a tolerated cluster, so a person must hear of it even while it has no leader. */
  get #reported(): readonly Sighting[] {
    return this.#fresh.filter(
      (one) => !fieldsOf(one).firstStart && (mayHaveLeader(one) || this.tolerated.includes(one.clusterId)),
    );
  }

  /** Returns the members of other clusters that have answered at these addresses. */
  at(rows: readonly AddressRow[]): readonly Sighting[] {
    return this.#fresh.filter(({ id }) => rows.some(({ refusal }) => refusal?.hello?.id === id));
  }

  /** Takes the Hello of a member of any cluster, whether it is admitted or not. */
  met(hello: Hello, own: ClusterMap): void {
    const [clusterId, { tolerates }] = [hello.clusterId!, fieldsOf(hello)];
    if (clusterId === own.clusterId) return this.#tolerate(tolerates);
    const relation = relationOf(hello, own);
    // So the agents of the predecessor learn here that this cluster has not taken its place.
    if (relation === 'predecessor' && tolerates.includes(own.clusterId)) this.#tolerate([clusterId]);
    const others = this.#fresh.filter(({ id }) => id !== hello.id).slice(1 - MAX_SIGHTINGS);
    this.#sightings = [...others, { ...hello, clusterId, relation, atMs: this.#runtime.env.now() }];
  }

  tick(nowMs: number, replica: Replica, clusterId: string): void {
    this.#confirm(nowMs, replica);
    const [{ logger, name }, [other]] = [this.#runtime.options, this.#reported];
    if (other === undefined || nowMs - this.#warnedMs < WARN_EVERY_MS) return;
    this.#warnedMs = nowMs;
    logger.warn(
      { node: name, address: other.address, cluster: other.clusterId },
      `another cluster was found: ${other.name} at ${other.address} belongs to cluster ${other.clusterId}, and ${name} to ` +
        `cluster ${clusterId}. To keep both, give each its own secret and addresses. To keep one of the two, stop the ` +
        'members of the other, move their data aside, and let them join',
    );
  }

  register(registry: Registry): void {
    const help =
      'Number of other clusters that this member meets, and that have a leader or have run beside its own, by relation: ' +
      'successor (restored or recovered from this cluster), predecessor, sibling (restored from the same cluster), unrelated.';
    new LiveMetrics(registry).gauges('kvorum_other_clusters', help, ['relation'], (report) => {
      for (const relation of RELATIONS) {
        const ids = this.#reported.flatMap((other) => (other.relation === relation ? other.clusterId : []));
        report({ relation }, new Set(ids).size);
      }
    });
  }

  /** A read proves that a majority works. A leader that was frozen only believes that it leads. */
  #confirm(nowMs: number, replica: Replica): void {
    const later = this.rivals.filter(({ relation }) => relation === 'successor' || relation === 'sibling');
    if (later.length === 0 || this.#isConfirming || replica.softState.leader === null) return;
    this.#isConfirming = true;
    const done = (error: Error | null): void => {
      this.#isConfirming = false;
      if (error === null) this.#tolerate(later.map(({ clusterId }) => clusterId));
    };
    replica.read({ deadline: nowMs + CONFIRM_TIMEOUT_MS, done });
  }

  #tolerate(clusterIds: readonly string[]): void {
    if (clusterIds.every((id) => this.tolerated.includes(id))) return;
    for (const id of clusterIds) stageTolerated(this.#runtime.store, id);
    this.#staged();
  }
}

/** Returns what the cluster of the peer is to the cluster `own`. */
export function relationOf(hello: Hello, own: ClusterMap): Relation {
  const other = fieldsOf(hello).map ?? { clusterId: hello.clusterId ?? '' };
  if (descendsFrom(other, own)) return 'successor';
  if (descendsFrom(own, other)) return 'predecessor';
  const theirs = originsOf(other);
  return originsOf(own).some((id) => theirs.includes(id)) ? 'sibling' : 'unrelated';
}

function originsOf({ lineage }: Descent): readonly string[] {
  return [...(lineage?.ancestors ?? []), ...(lineage?.lines ?? []).map(({ id }) => id)];
}
