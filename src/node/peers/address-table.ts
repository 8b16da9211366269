/**
 * AddressTable dials a set of peer addresses, and keeps one result for each. A DNS name for several
 * nodes, such as a headless service of Kubernetes, stands for each of its addresses.
 */
import type { NodeId } from '../../raft/types.ts';
import type { DialFailure } from '../../transport/dial-failure.ts';
import { MAX_REFUSALS_REMEMBERED } from '../../transport/limits.ts';
import type { ConnectionRefusal } from '../../transport/refusals.ts';
import type { Transport } from '../../transport/types.ts';
import type { Environment } from '../platform/env.ts';
import type { LinkPool } from './links.ts';
import { NameFollower } from './name-follower.ts';

export interface AddressTableOptions {
  readonly env: Pick<Environment, 'after'>;
  readonly transport: () => Pick<Transport, 'address' | 'connect' | 'disconnect' | 'lookUp'>;
  /** Dials in place of the transport, if other parts of the node may want the same address. */
  readonly links?: Pick<LinkPool, 'keep' | 'release'>;
  /** Takes all addresses of a name: the first 32 may all be instances that wait for a cluster. */
  readonly takesAll?: boolean | undefined;
  /** Returns true for an address of the options that is not to be dialled. */
  readonly skips?: (address: string) => boolean;
  /** Called after a lookup has changed the rows, or `isResolved`. */
  readonly changed?: () => void;
}

export interface AddressRow {
  readonly address: string;
  /** Result of the last dial. `refused`: a node is there, and one side has refused the other. */
  readonly result: 'pending' | 'linked' | 'refused' | DialFailure;
  /** The peer, if the result is `linked`. */
  readonly id?: NodeId;
  /** Last refusal since the address was last linked. */
  readonly refusal?: ConnectionRefusal | undefined;
}

export class AddressTable {
  readonly #options: AddressTableOptions;
  readonly #rows = new Map<string, AddressRow>();
  /** Also of addresses that are dialled later: the transport reports the same refusal only once. */
  readonly #refusals = new Map<string, ConnectionRefusal>();
  #given: readonly string[] = [];
  #known: readonly string[] = [];
  #names: NameFollower | null = null;

  constructor(options: AddressTableOptions) {
    this.#options = options;
  }

  get rows(): readonly AddressRow[] {
    return [...this.#rows.values()];
  }

  /** False while the first lookup of a name may still bring further addresses. */
  get isResolved(): boolean {
    return this.#names?.isComplete ?? true;
  }

  /** Returns the rows that these addresses of the options stand for. */
  rowsOf(given: readonly string[]): readonly AddressRow[] {
    const addresses = new Set(given.flatMap((name) => this.#names?.addressesOf(name) ?? []));
    return this.rows.filter(({ address }) => addresses.has(address));
  }

  /** Dials only these from now on. `given`: from the options. `known`: of one node each. */
  dial(given: readonly string[], known: readonly string[] = []): void {
    const { env, takesAll, transport } = this.#options;
    if (given.join() !== this.#given.join()) {
      const changed = (): void => {
        this.#update();
        this.#options.changed?.();
      };
      this.#names?.stop();
      this.#names = new NameFollower(given, {
        transport: transport(),
        takesAll,
        after: (ms, task) => env.after(ms, task),
        changed,
      });
    }
    [this.#given, this.#known] = [given, known];
    this.#update();
  }

  /** For a node that closes: it still needs its links, which end with its peer port. */
  stopLookups(): void {
    this.#names?.stop();
  }

  /** Takes the result of a dial. Returns false if the address has no row. */
  dialled(address: string, id: NodeId | null, failure: DialFailure | null): boolean {
    if (id !== null) this.#refusals.delete(address);
    if (!this.#rows.has(address)) return false;
    const refusal = this.#refusals.get(address);
    this.#rows.set(
      address,
      id === null ? { address, result: failure ?? 'refused', refusal } : { address, result: 'linked', id },
    );
    return true;
  }

  /** Takes a refusal, whichever side has dialled. Returns false if the address has no row. */
  refused(refusal: ConnectionRefusal): boolean {
    const { address } = refusal;
    this.#refusals.set(address, refusal);
    if (this.#refusals.size > MAX_REFUSALS_REMEMBERED) this.#refusals.delete(this.#refusals.keys().next().value!);
    const row = this.#rows.get(address);
    if (row === undefined) return false;
    // A peer that dials this node may claim the address of another node.
    const result = row.result === 'linked' || row.result === 'self' ? row.result : 'refused';
    this.#rows.set(address, { ...row, result, refusal });
    return true;
  }

  #update(): void {
    const { links, skips, transport } = this.#options;
    const found = this.#names?.addresses.filter((address) => skips?.(address) !== true) ?? [];
    const wanted = new Set([...this.#known, ...found]);
    for (const address of wanted) {
      if (this.#rows.has(address)) continue;
      this.#rows.set(address, { address, result: address === transport().address ? 'self' : 'pending' });
      if (links === undefined) transport().connect(address);
      else links.keep(address);
    }
    for (const address of this.#rows.keys()) {
      if (wanted.has(address)) continue;
      this.#rows.delete(address);
      if (links === undefined) transport().disconnect(address);
      else links.release(address);
    }
  }
}

/** Returns why the last dial has reached no other node, or null. */
export function failureOf({ result }: AddressRow): DialFailure | null {
  return result === 'pending' || result === 'linked' || result === 'refused' ? null : result;
}
