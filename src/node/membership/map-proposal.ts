/**
 * MapProposal is the map of first members that this node has bound itself to on disk
 * (bootstrap-decision.ts).
 *
 * A node binds itself to one map, and no node adopts a map before all its members have bound
 * themselves to it. So if a member belongs to another cluster, no node has adopted the map: the
 * proposal is *void*. This node has not voted, and may withdraw from it.
 *
 * An operator can make a bound member join another cluster, by other options. Then nodes may have
 * adopted the map, and their cluster goes on without this node. It has never voted there.
 */
import type { Store } from '../../storage/types.ts';
import type { Hello } from '../../transport/types.ts';
import { loadProposal, stageProposal, type ClusterMap } from '../records/cluster-map.ts';
import { commit } from '../identity/identity.ts';

export class MapProposal {
  readonly #store: Store;
  #map: ClusterMap | null;
  readonly #names: ReadonlySet<string>;
  /** Name of a first member → Hello of a node of that name that belongs to a cluster. */
  readonly #members = new Map<string, Pick<Hello, 'peerId' | 'clusterId'>>();

  /** `names`: those of the first members. */
  constructor(store: Store, names: readonly string[]) {
    this.#store = store;
    this.#names = new Set(names);
    this.#map = loadProposal(store);
  }

  /** Null: this node has bound itself to no map. */
  get map(): ClusterMap | null {
    return this.#map;
  }

  /** Notes the cluster of a peer that has proved the secret. */
  noteCluster({ name, peerId, clusterId }: Pick<Hello, 'name' | 'peerId' | 'clusterId'>): void {
    if (clusterId !== null && this.#names.has(name)) this.#members.set(name, { peerId, clusterId });
  }

  get isVoid(): boolean {
    const map = this.#map;
    if (map === null) return false;
    const members = map.members.flatMap(({ name, peerId }) => {
      const member = this.#members.get(name);
      return member?.peerId === peerId ? [member] : [];
    });
    return members.length > 0 && members.every(({ clusterId }) => clusterId !== map.clusterId);
  }

  /** Resolves when the map is on disk. */
  async bind(map: ClusterMap): Promise<void> {
    stageProposal(this.#store, map);
    await commit(this.#store);
    this.#map = map;
  }

  /** Forgets the void proposal. Resolves when that is on disk. */
  async withdraw(): Promise<void> {
    stageProposal(this.#store, null);
    await commit(this.#store);
    this.#map = null;
  }
}
