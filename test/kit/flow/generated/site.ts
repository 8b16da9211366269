/** Site has the simulated clusters of a world, and knows the set of cells that the service uses. */
import { Cells } from '../../../../src/client/cells/cells.ts';
import { initCells } from '../../../../src/client/cells/init-cells.ts';
import { del, put } from '../../../../src/client/index.ts';
import type { Client, Entry } from '../../../../src/client/index.ts';
import { cellOfKey } from '../../../../src/kit/cells/cell-place.ts';
import { readAll } from '../../../../src/kit/flow/stored/journal.ts';
import type { Database, ServiceOptions } from '../../../../src/kit/index.ts';
import { moveSet } from '../../../../src/kit/move/set-move.ts';
import { SimCluster } from '../../../../src/testing/index.ts';
import type { SimProcessOptions } from '../../../../src/testing/index.ts';
import { kitEnvironment } from '../../sim.ts';
import { HOUR_MS } from './books.ts';

/** A move needs fencing tokens that begin at the clock, which they do from 2026 on. */
const YEARS_MS = 1096 * 24 * HOUR_MS;
/** Time at which a world begins, give or take some seconds. */
export const START_MS = 1_700_000_000_000 + YEARS_MS;

export class Site {
  readonly cluster: SimCluster;
  /** Indexes of the simulated clusters of each set. The first set is in use. */
  readonly #sets: (readonly number[])[];
  /** Clients of the operator, one for each cell of that set. */
  #clients: readonly Client[] = [];
  #snapshots: readonly (readonly Entry[])[] = [];
  #skippedMs = 0;

  /** `sizes`: number of cells at the start, and after each move. */
  constructor(seed: number, sizes: readonly number[]) {
    let next = 0;
    this.#sets = sizes.map((size) => Array.from({ length: size }, () => next++));
    this.cluster = new SimCluster({ seed, nodes: 1, cells: next });
  }

  get now(): number {
    return kitEnvironment(this.cluster).wallNow() + this.#skippedMs;
  }

  get clients(): readonly Client[] {
    return this.#clients;
  }

  get #set(): readonly number[] {
    return this.#sets[0]!;
  }

  async open(): Promise<void> {
    await this.skip(YEARS_MS);
    this.#clients = await this.#create(this.#set);
  }

  async skip(ms: number): Promise<void> {
    const before = this.cluster.now;
    await this.cluster.jumpClocks(ms);
    this.#skippedMs += ms - (this.cluster.now - before);
  }

  /** Returns the client of the cell that has the run of this id. */
  clientOf(id: string): Client {
    return this.#clients[cellOfKey(id, this.#set.length)]!;
  }

  /** Returns the revision of the cell that has the run of this id. Null while the cell is down. */
  revisionOf(id: string): number | null {
    return this.cluster.cell(this.#set[cellOfKey(id, this.#set.length)]!).leader?.node.head().revision ?? null;
  }

  /** Returns the clients of a process for the set in use. */
  clientsIn({ cluster }: ServiceOptions, set = this.#set): readonly Client[] {
    return cluster instanceof Cells ? set.map((index) => cluster.all[index]!) : [cluster as Client];
  }

  /** Returns the option `cluster` for a process. */
  clusterOf(given: ServiceOptions): Client | Cells {
    const clients = this.clientsIn(given);
    return clients.length === 1 ? clients[0]! : new Cells('set', clients);
  }

  /** `cell`: null for all. */
  crash(cell: number | null): void {
    for (const at of this.#cellsOf(cell)) this.cluster.cell(this.#set[at]!).crash();
  }

  async start(): Promise<void> {
    for (const index of this.#set) await this.cluster.cell(index).start();
  }

  /** Moves the service, whose instances have stopped, to the next set. */
  async move(options: SimProcessOptions, onWarning: (message: string) => void): Promise<void> {
    const [from, to] = this.#sets as [readonly number[], readonly number[]];
    const clients = await this.#create(to);
    const command = await this.cluster.startProcess((given) => given, options);
    const moved = command.call((given) =>
      moveSet({
        from: this.clientsIn(given, from),
        to: this.clientsIn(given, to),
        databases: new Map([['orders', given.db as Database]]),
        toText: 'the next set',
        names: null,
        waitMs: 30_000,
        environment: given.environment!,
        onEvent: (event) => void (event.type === 'warning' && onWarning(event.message)),
      }),
    );
    await this.cluster.run(moved, 300_000);
    command.crash();
    this.crash(null);
    this.#sets.shift();
    this.#clients = clients;
  }

  /** A restore ends all leases, so the keys with a lease are gone. */
  async takeSnapshot(): Promise<void> {
    const read = async (client: Client): Promise<Entry[]> => {
      const entries: Entry[] = [];
      for await (const entry of client.entries({ prefix: 'kit/' })) if (entry.lease === null) entries.push(entry);
      return entries.toSorted((a, b) => a.createRevision - b.createRevision);
    };
    this.#snapshots = await this.cluster.run(Promise.all(this.#clients.map(read)));
  }

  /** No lease of a service lasts longer than a day, but `skip` ends none. */
  async skipDays(days: number): Promise<void> {
    await this.skip(days * 24 * HOUR_MS);
    for (const client of this.#clients) {
      const entries = (await this.cluster.run(readAll(client, { prefix: 'kit/' }))).entries;
      const leased = entries.filter(({ lease }) => lease !== null).map(({ key }) => del(key));
      while (leased.length > 0) await this.cluster.run(client.txn({ then: leased.splice(0, 100) }));
    }
  }

  /** `cell`: null for all. */
  async restore(cell: number | null): Promise<void> {
    for (const at of this.#cellsOf(cell)) {
      const [client, entries] = [this.#clients[at]!, this.#snapshots[at]!];
      await this.cluster.run(client.deleteRange({ prefix: 'kit/' }));
      for (const batch of batchesOf(entries)) {
        const then = batch.map(({ key, value, contentType }) =>
          put(key, value, { contentType: contentType ?? undefined }),
        );
        await this.cluster.run(client.txn({ then }));
      }
    }
  }

  #cellsOf(cell: number | null): readonly number[] {
    return cell === null ? this.#set.map((_, at) => at) : [cell % this.#set.length];
  }

  async #create(set: readonly number[]): Promise<readonly Client[]> {
    const { cluster } = this;
    for (const index of set) await cluster.cell(index).start();
    const clients = set.map((index) => cluster.cell(index).client());
    if (set.length > 1) await cluster.run(initCells(clients, { random: () => cluster.random.float() }));
    return clients;
  }
}

/** A real restore keeps the revisions, which order the messages of a run. So no batch joins two. */
function batchesOf(entries: readonly Entry[]): Entry[][] {
  const batches: Entry[][] = [];
  const revisions = new Map<string, number>();
  for (const entry of entries) {
    const run = /^(.*)m\/[^/]*$/su.exec(entry.key)?.[1];
    const isLater = run !== undefined && (revisions.get(run) ?? entry.createRevision) !== entry.createRevision;
    if (isLater || (batches.at(-1)?.length ?? 100) === 100) {
      batches.push([]);
      revisions.clear();
    }
    batches.at(-1)!.push(entry);
    if (run !== undefined) revisions.set(run, entry.createRevision);
  }
  return batches;
}
