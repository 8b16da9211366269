/**
 * FirstStartCheck keeps a restore from splitting a cluster.
 *
 * A restore makes a cluster of one member. An operator who restores on n1, n2 and n3, as etcd
 * requires, gets three clusters, and each would grant the same lock. The same happens if n1 is
 * restored while n2 and n3 still run with other data.
 *
 * So before its first start ends, the member dials all other addresses of its options:
 *
 * - If another cluster answers, the member refuses to start. Of two members that both wait in this
 *   check, the member with the larger name refuses, and the other waits until it is gone.
 * - A silent address may be a restored member behind a firewall. So only the first name of the
 *   initial cluster starts by itself. Any other member waits until it meets a node without data,
 *   which shows that the operator has not restored on every machine. After `kvorum recover` no
 *   member waits for that, since the operator has declared the others lost.
 * - A member that has refused once always waits for such a node. Otherwise a service manager would
 *   restart it until the other cluster is silent for a moment.
 */
import { KvorumError } from '../../errors.ts';
import type { Store } from '../../storage/types.ts';
import type { DialFailure } from '../../transport/dial-failure.ts';
import type { Hello, PeerEvent, Transport } from '../../transport/types.ts';
import { isAgent } from '../peers/peer-kinds.ts';
import type { Environment } from '../platform/env.ts';
import { commit } from '../identity/identity.ts';
import { loadFirstStart, stageFirstStart } from '../records/lineage.ts';
import type { ResolvedOptions } from '../options/options.ts';

const LOOK_MS = 20;
const LOG_EVERY_MS = 5000;

export interface FirstStartCheckOptions {
  readonly options: Pick<
    ResolvedOptions,
    'advertise' | 'initialCluster' | 'join' | 'joins' | 'listen' | 'logger' | 'name' | 'signal'
  >;
  readonly store: Store;
  readonly env: Environment;
}

export class FirstStartCheck {
  readonly #options: FirstStartCheckOptions;
  readonly #addresses: readonly string[];
  /** Addresses that were not tried yet, or at which another member waits in this check. */
  readonly #open: Set<string>;
  #needsEmptyNode: boolean;
  #isPending: boolean;
  #clusterId = '';
  #refusal: KvorumError | null = null;

  constructor(options: FirstStartCheckOptions) {
    this.#options = options;
    const { advertise, initialCluster, join, joins, listen, name } = options.options;
    const own = [listen, advertise, initialCluster[name]];
    const given = new Set([...Object.values(initialCluster), ...(join ?? [])]);
    this.#addresses = [...given].filter((address) => !own.includes(address));
    this.#open = new Set(this.#addresses);
    const after = loadFirstStart(options.store);
    const isFirst = !joins && Object.keys(initialCluster).every((other) => name <= other);
    this.#isPending = after !== null;
    this.#needsEmptyNode = (after === 'refused' || (after === 'restore' && !isFirst)) && this.#addresses.length > 0;
  }

  /** Fields of `Hello.extra`. */
  get hello(): { readonly firstStart?: true } {
    return this.#isPending ? { firstStart: true } : {};
  }

  /** Resolves when the node may serve. Rejects with ERR_WRONG_CLUSTER, or the signal's reason. */
  async run(transport: Transport, clusterId: string): Promise<void> {
    if (!this.#isPending) return;
    const { env, options, store } = this.#options;
    this.#clusterId = clusterId;
    for (const address of this.#addresses) transport.connect(address);
    try {
      for (let logAtMs = env.now() + LOG_EVERY_MS / 5; ;) {
        options.signal?.throwIfAborted();
        if (this.#refusal !== null) {
          stageFirstStart(store, 'refused');
          await commit(store);
          throw this.#refusal;
        }
        if (this.#open.size === 0 && !this.#needsEmptyNode) break;
        if (env.now() >= logAtMs) {
          options.logger.warn({ node: options.name }, this.#whyWaiting());
          logAtMs = env.now() + LOG_EVERY_MS;
        }
        await new Promise<void>((resolve) => env.after(LOOK_MS, resolve));
      }
    } finally {
      for (const address of this.#addresses) transport.disconnect(address);
    }
    this.#isPending = false;
    stageFirstStart(store, null);
    await commit(store);
  }

  /** `failure`: why a dial has reached no node. A refusal comes to `peer` instead. */
  dialled(address: string, id: string | null, failure: DialFailure | null): void {
    if (id !== null || failure !== null) this.#open.delete(address);
  }

  peer(event: PeerEvent): void {
    if (!this.#isPending) return;
    const { address, hello } = event.type === 'refused' ? event : event.peer;
    if (hello?.clusterId === null && !isAgent(hello)) this.#needsEmptyNode = false;
    if (event.type !== 'refused' || !this.#addresses.includes(address) || this.#clusterId === '') return;
    if (hello === null || hello.clusterId === null || hello.clusterId === this.#clusterId) this.#open.delete(address);
    else if (this.#outranks(hello)) this.#open.add(address);
    else this.#refusal ??= this.#refusalFor(hello, address);
  }

  #outranks({ name, clusterId, extra }: Hello): boolean {
    const own = this.#options.options.name;
    return extra['firstStart'] === true && (own === name ? this.#clusterId < clusterId! : own < name);
  }

  #refusalFor({ name: other, clusterId, extra }: Hello, address: string): KvorumError {
    const { name } = this.#options.options;
    const join = `move the data of ${name} aside, and start it with --join ${address}`;
    return new KvorumError(
      'ERR_WRONG_CLUSTER',
      extra['firstStart'] === true
        ? `${name} and ${other} were both restored, and would be two clusters. Restore on one member only: ${join}`
        : `${name} was restored, but ${other} at ${address} runs in cluster ${clusterId}, and both would grant the ` +
            `same locks. To keep the data of ${name}, stop all other nodes and move their data aside. ` +
            `To keep that of ${other}, ${join}`,
    );
  }

  #whyWaiting(): string {
    if (this.#open.size > 0)
      return `waiting to see that no other restored member runs at ${[...this.#open].join(', ')}`;
    return (
      'waiting for another node, to see that only this member was restored: start the others with empty data ' +
      'directories. To run this member alone, start it without --initial-cluster and --join'
    );
  }
}
