/** Seeded random sequences of ranges, writes, nested transactions, compactions and leases. */
import { seededRandom } from '../../../support/random.ts';
import type { Message } from '../grpc-client.ts';
import type { Case, Side } from '../side.ts';
import { listLeases, timeToLive } from './lease-cases.ts';
import { ALL, exchange, LONG_TTL, put } from './requests.ts';
import { eventsUntil } from './watch-cases.ts';

/** At most 12: etcd's sort keeps equal entries in key order only up to this number. */
const KEYS = ['\0', 'a', 'a\0', 'a/1', 'a/2', 'ab', 'b', 'c', '\x80', '\xff'];
const VALUES = ['', '1', '2', '10', '\xff'];
const LEASES = [1, 2, -3, '9223372036854775807'];

export function randomCase(seed: number, calls: number): Case {
  return { name: `Random: seed ${seed}`, run: (side) => new Sequence(side, seed).run(calls) };
}

class Sequence {
  readonly #side: Side;
  readonly #random: () => number;
  #revision = 0;
  #compacted = 0;

  constructor(side: Side, seed: number) {
    this.#side = side;
    this.#random = seededRandom(seed);
  }

  async run(calls: number): Promise<void> {
    const side = this.#side;
    // Earlier cases may have left different histories.
    this.#revision = await put(side, 'a');
    this.#compacted = this.#revision;
    await side.call('KV.Compact', { revision: this.#revision });
    const watch = side.stream('Watch.Watch');
    await exchange(side, watch, { create_request: ALL });
    for (let call = 0; call < calls; call++) {
      if (this.#chance(0.1)) {
        side.member = Math.floor(this.#random() * side.clients.length);
        // Stale reads and headers of lease calls show what the member has applied.
        await this.#call('KV.Range', { key: 'a' });
      }
      await this.#next();
    }
    await put(side, 'last');
    side.record('all events', await eventsUntil(watch, 'last'));
  }

  async #next(): Promise<void> {
    const kind = this.#random();
    const ID = this.#pick(LEASES);
    if (kind < 0.25) await this.#call('KV.Put', this.#put(true));
    else if (kind < 0.5) await this.#call('KV.Range', this.#range(this.#nearRevision()));
    else if (kind < 0.55) await this.#call('KV.DeleteRange', this.#delete());
    else if (kind < 0.88) await this.#call('KV.Txn', this.#txn(2));
    else if (kind < 0.9) await this.#compact();
    else if (kind < 0.95) await this.#call('Lease.LeaseGrant', { ID, TTL: LONG_TTL });
    else if (kind < 0.97) await this.#call('Lease.LeaseRevoke', { ID });
    else if (kind < 0.99) await timeToLive(this.#side, { ID, keys: true });
    else await listLeases(this.#side);
  }

  async #compact(): Promise<void> {
    const revision = this.#nearRevision();
    // The member with the watch must have applied the revisions that are dropped.
    await Promise.all(this.#side.clients.map((client) => client.call('KV.Range', { key: 'a' })));
    await this.#call('KV.Compact', { revision });
    if (revision <= this.#revision) this.#compacted = Math.max(this.#compacted, revision);
  }

  async #call(name: string, request: Message): Promise<void> {
    const { header } = await this.#side.call(name, request);
    this.#revision = (header?.revision as number | undefined) ?? this.#revision;
  }

  /**
   * `mayKeep`: etcd 3.4 crashes if a transaction deletes a key, and then puts it with
   * `ignore_value` or `ignore_lease`.
   */
  #put(mayKeep: boolean): Message {
    const [ignore_value, ignore_lease] = [mayKeep && this.#chance(0.1), mayKeep && this.#chance(0.1)];
    return {
      key: this.#pick(KEYS),
      prev_kv: this.#chance(0.5),
      ignore_value,
      ignore_lease,
      value: ignore_value ? '' : this.#pick(VALUES),
      lease: !ignore_lease && this.#chance(0.2) ? this.#pick(LEASES) : 0,
    };
  }

  #delete(): Message {
    return { ...this.#span(0.3), prev_kv: this.#chance(0.5) };
  }

  #range(revision: number): Message {
    const sometimes = (chance: number, value: unknown): unknown => (this.#chance(chance) ? value : undefined);
    return {
      ...this.#span(0.7),
      limit: sometimes(0.4, this.#pick([1, 2, 3])),
      revision: sometimes(0.2, revision),
      sort_order: sometimes(0.4, this.#pick(['ASCEND', 'DESCEND'])),
      sort_target: sometimes(0.4, this.#pick(['VERSION', 'CREATE', 'MOD', 'VALUE'])),
      serializable: sometimes(0.2, true),
      keys_only: sometimes(0.2, true),
      count_only: sometimes(0.1, true),
      min_mod_revision: sometimes(0.1, this.#nearRevision()),
      max_mod_revision: sometimes(0.1, this.#nearRevision()),
      min_create_revision: sometimes(0.1, this.#nearRevision()),
      max_create_revision: sometimes(0.1, this.#nearRevision()),
    };
  }

  #txn(depth: number, mayKeep = this.#chance(0.2)): Message {
    const several = (most: number, make: () => Message): Message[] =>
      Array.from({ length: Math.floor(this.#random() * (most + 1)) }, make);
    const operation = (): Message => {
      const kind = this.#random();
      if (kind < 0.4) return { request_put: this.#put(mayKeep) };
      if (kind < 0.55 && !mayKeep) return { request_delete_range: this.#delete() };
      return kind < 0.85 || depth === 0
        ? { request_range: this.#range(this.#readableRevision()) }
        : { request_txn: this.#txn(depth - 1, mayKeep) };
    };
    return {
      compare: several(2, () => this.#compare()),
      success: several(3, operation),
      failure: several(3, operation),
    };
  }

  #compare(): Message {
    const operand = this.#pick([
      { target: 'VERSION', version: this.#pick([0, 1, 2]) },
      { target: 'CREATE', create_revision: this.#nearRevision() },
      { target: 'MOD', mod_revision: this.#nearRevision() },
      { target: 'VALUE', value: this.#pick(VALUES) },
      { target: 'LEASE', lease: this.#pick([0, ...LEASES]) },
    ]);
    return { ...this.#span(0.3), ...operand, result: this.#pick(['EQUAL', 'NOT_EQUAL', 'GREATER', 'LESS']) };
  }

  #span(chanceOfRange: number): Message {
    const keys = [this.#pick(KEYS), this.#pick(KEYS)];
    if (!this.#chance(chanceOfRange)) return { key: keys[0] };
    const [key, end] = this.#chance(0.9) ? keys.toSorted() : keys;
    return { key, range_end: this.#chance(0.3) ? '\0' : end };
  }

  /** Mostly a recent revision, sometimes a future or a compacted one. */
  #nearRevision(): number {
    return Math.max(1, this.#revision + 1 - Math.floor(this.#random() * 12));
  }

  /** The members of etcd 3.4 diverge if a transaction writes, and reads any other revision. */
  #readableRevision(): number {
    return Math.max(this.#compacted, this.#nearRevision() - 1);
  }

  #chance(probability: number): boolean {
    return this.#random() < probability;
  }

  #pick<T>(items: readonly T[]): T {
    return items[Math.floor(this.#random() * items.length)]!;
  }
}
