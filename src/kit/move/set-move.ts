/**
 * SetMove moves all services of the kit, and the keys of `cells.of`, from one set of cells into a
 * new set. One cluster counts as a set.
 *
 * Invariant: at most one of the sets is open for a service, and that set has all of its work. The
 * new set is closed before its first key. The old set is closed before the last copy. One write of
 * the old set then decides the move. Before that write, `abortMove` opens the old set again. After
 * it, each repetition switches the databases and opens the new set.
 */
import { sleep } from '../../base/environment.ts';
import { KIT_PREFIX } from '../../base/kit-prefix.ts';
import { randomId } from '../../base/random-id.ts';
import { CELL_KEY } from '../../client/cells/cell-record.ts';
import { bytes, del, delPrefix, delRange, missing, type Client } from '../../client/index.ts';
import { counted } from '../start-move/drain-check.ts';
import { closedSize, closeSpace, readMovedMark, type MovedMark } from '../cells/moved-mark.ts';
import type { Database } from '../database/types.ts';
import { endOf, ServiceKeys, SHARDS } from '../keys.ts';
import { shardCountOf } from '../names/known-names.ts';
import { DRAIN_TIMEOUT } from '../shard-host.ts';
import type { KitEnvironment } from '../types.ts';
import { checkDatabase, finishOutboxes, firstPositionAfter, isSwitched, switchDatabase } from './database-move.ts';
import { grouped, KeySync, writeGuarded, type TargetCell } from './key-sync.ts';
import { copyFallbacks, copyKit, survey } from './kit-copy.ts';
import {
  checkClosed,
  checkEmpty,
  checkNoRepairs,
  checkOnlyMoved,
  checkServices,
  refusal,
  runningOn,
  servicesOf,
  stillRunning,
  tokenBetween,
} from './move-checks.ts';
import {
  IN_KEY,
  inOrder,
  OUT_KEY,
  putJson,
  readOutRecord,
  readRecord,
  SAVED_CELL_KEY,
  writeRecord,
} from './move-record.ts';
import type { Decision, InRecord, MovedService, OutRecord } from './move-record.ts';
import { copyCounters, copyNamedKeys, countNamedKeys, namedEntries, setCounters } from './named-copy.ts';
import type { NamedCopy, Names } from './named-copy.ts';
import { UnguardedWrites } from './unguarded-writes.ts';

/** Interval at which the command looks whether the instances have stopped. */
const LOOK_MS = 250;
/** Clients check the cell record at least every 10 s while they call. */
const SHUT_OUT_MS = 15_000;

export type MoveEvent =
  | { readonly type: 'copying'; readonly isLast: boolean; readonly done: number; readonly total: number }
  | { readonly type: 'copied'; readonly isLast: boolean; readonly keys: number; readonly written: number }
  | { readonly type: 'waiting'; readonly running: readonly string[] }
  | { readonly type: 'closed' | 'decided' }
  | { readonly type: 'warning'; readonly message: string };

export interface MoveOptions {
  /** A client for each cell, in any order. */
  readonly from: readonly Client[];
  readonly to: readonly Client[];
  /** Endpoints of the new set, for the refusal that an instance gets in the old set. */
  readonly toText: string;
  /** Database of each service; null for a service without one. */
  readonly databases: ReadonlyMap<string, Database | null>;
  /** Null: keys outside of the kit stay behind. */
  readonly names: Names | null;
  /** Moves services with records of `transact` to cells too, where that call fails. */
  readonly isWithoutTransact?: boolean;
  /** Time for which the move waits until the instances have stopped. */
  readonly waitMs: number;
  readonly environment: KitEnvironment;
  readonly onEvent: (event: MoveEvent) => void;
}

type RecordCell = Awaited<ReturnType<typeof writeRecord>>;

/** Begins, continues or completes a move. */
export async function moveSet(options: MoveOptions): Promise<Decision> {
  const from = await inOrder(options.from, '--from', options.names === null);
  const to = await inOrder(options.to, '--to');
  return await new SetMove({ ...options, from, to }).run();
}

class SetMove {
  readonly #options: MoveOptions;
  readonly #attempt: string;

  constructor(options: MoveOptions) {
    this.#options = options;
    this.#attempt = randomId(options.environment);
  }

  async run(): Promise<Decision> {
    const { from, to, toText, names, environment } = this.#options;
    const stored = await readOutRecord(from);
    if (stored?.value.phase === 'aborting') throw refusal('a move is being given up: repeat the command with --abort');
    if (stored?.value.decision !== undefined && names !== null && !stored.value.hasNames) {
      throw refusal('the move was decided without --names, and cannot take further keys: copy them with a program');
    }
    if (stored?.value.decision !== undefined) return await this.#complete(stored.value);
    if (stored?.value.hasNames === true && names === null) {
      throw refusal('this move has begun with --names: repeat that option, or give the move up with --abort');
    }
    const id = stored?.value.id ?? randomId(environment);
    const services = await this.#services(id, stored !== null);
    const revisions = await Promise.all(to.map((client, index) => this.#checkTarget(client, id, index)));
    await tokenBetween(from, to);
    const record: OutRecord = { id, phase: 'copying', cells: from.length, to: toText, hasNames: names !== null };
    const home = await writeRecord(from[0]!, OUT_KEY, stored?.modRevision ?? 0, record);
    const targets: RecordCell[] = [];
    for (const [index, client] of to.entries()) {
      targets.push(await writeRecord(client, IN_KEY, revisions[index]!, { id, index, attempt: this.#attempt }));
    }
    const others = names === null ? await countNamedKeys(from) : 0;
    const warning = `without --names, ${counted(others, 'key')} outside of the kit will stay in the old set`;
    if (others > 0) this.#options.onEvent({ type: 'warning', message: warning });
    await this.#closeNew(targets, id, services);
    // Programs of `cells.of` may run without a trace.
    if (names !== null || (await runningOn(from, services, false)).length > 0) await this.#copy(targets, null);
    const deadline = environment.now() + this.#options.waitMs;
    do await this.#untilStopped(services, deadline);
    while (!(await this.#closeSpaces(home, id)));
    const decided = { ...record, phase: 'decided', decision: await this.#copyRest(home, targets, id) } as const;
    await writeRecord(home.client, OUT_KEY, home.revision, decided);
    this.#options.onEvent({ type: 'decided' });
    return await this.#complete(decided);
  }

  #services(move: string, hasBegun = true): Promise<string[]> {
    const { from, to, databases, isWithoutTransact = false } = this.#options;
    return checkServices({ move, hasBegun, from, count: to.length, databases, isWithoutTransact });
  }

  #writesWhile(cell: TargetCell): UnguardedWrites {
    return new UnguardedWrites(cell, this.#options.environment);
  }

  /** Returns the revision of the cell's record, or 0 for an empty cell. */
  async #checkTarget(client: Client, id: string, index: number): Promise<number> {
    const stored = await readRecord<InRecord>(client, IN_KEY);
    if (stored?.value.id === id && stored.value.index === index) return stored.modRevision;
    await checkEmpty(client, index, this.#options.names);
    return 0;
  }

  async #closeNew(targets: readonly TargetCell[], move: string, services: readonly string[]): Promise<void> {
    for (const service of services) {
      for (const target of targets) {
        await writeGuarded(target, [putJson(new ServiceKeys(service).moved, { move, to: null } satisfies MovedMark)]);
        if (await close(target.client, service, targets.length, this.#writesWhile(target))) continue;
        throw refusal(`an instance of ${service} has started on the new set: stop it, and repeat the command`);
      }
    }
  }

  async #untilStopped(services: readonly string[], deadline: number): Promise<void> {
    const { from, names, environment, onEvent } = this.#options;
    const look = (): Promise<string[]> => runningOn(from, services, names !== null);
    let shown = '';
    for (let running = await look(); running.length > 0; running = await look()) {
      if (environment.now() >= deadline) throw stillRunning(running);
      if (String(running) !== shown) onEvent({ type: 'waiting', running });
      shown = String(running);
      await sleep(environment, LOOK_MS);
    }
  }

  /** Resolves with false, and leaves the old set open, if an instance has started meanwhile. */
  async #closeSpaces(home: TargetCell, move: string): Promise<boolean> {
    const { from, environment } = this.#options;
    // A database may have failed over, and a service may have been deployed, during the first copy.
    const services = await this.#services(move);
    await checkNoRepairs(from, services);
    await Promise.all(from.map(survey));
    for (const service of services) {
      for (const client of from) {
        if (await close(client, service, from.length, this.#writesWhile(home))) continue;
        await openAll(from, move, this.#writesWhile(home));
        await sleep(environment, LOOK_MS);
        return false;
      }
    }
    return true;
  }

  /** Marks the services in the old set, and makes the new set equal to it. */
  async #copyRest(home: TargetCell, targets: readonly TargetCell[], move: string): Promise<Decision> {
    const { from, to, databases, names, environment, onEvent } = this.#options;
    const closed = await this.#services(move);
    await this.#markOld(home, move, closed);
    onEvent({ type: 'closed' });
    const services: MovedService[] = [];
    for (const service of closed) {
      const database = databases.get(service) ?? null;
      const report = (error: unknown, { part }: { readonly part: string }): void =>
        onEvent({ type: 'warning', message: `${service}, ${part}: ${(error as Error).message}` });
      const outboxes = await finishOutboxes({ service, database, environment, report }, from, this.#writesWhile(home));
      services.push({ name: service, hasDatabase: database !== null, outboxes });
    }
    const published = new Map(services.map(({ name, outboxes }) => [name, firstPositionAfter(outboxes)]));
    const { keys, namedKeys } = await this.#copy(targets, published);
    const counters = names === null ? 0 : await this.#finishNames({ from, to, names }, targets);
    await copyFallbacks(from[0]!, targets[0]!, closed);
    await this.#services(move);
    await checkNoRepairs(from, closed);
    await checkClosed(from, closed, move);
    const token = await tokenBetween(from, to);
    const keysLeft = Math.max(0, (await countNamedKeys(from)) - namedKeys);
    return { attempt: this.#attempt, count: to.length, token, services, keys, counters, keysLeft };
  }

  /** After the spaces: the mark would fail the calls of an instance that still runs. */
  async #markOld(home: TargetCell, move: string, services: readonly string[]): Promise<void> {
    const { from, toText, names, environment } = this.#options;
    const mark: MovedMark = { move, to: toText };
    const writes = this.#writesWhile(home);
    for (const service of services) {
      for (const client of from) {
        const then = [putJson(new ServiceKeys(service).moved, mark)];
        // Only the first cell has the record.
        if (client === home.client) await writeGuarded(home, then);
        else await writes.run(`closed an old cell for ${service}`, () => client.with(bytes).txn({ then }));
      }
    }
    if (names === null || from.length === 1) return;
    for (const client of from) await writes.run('removed a cell record', () => hideCellRecord(client));
    await sleep(environment, SHUT_OUT_MS);
  }

  async #copy(targets: readonly TargetCell[], published: ReadonlyMap<string, number> | null) {
    const { from, to, names, onEvent } = this.#options;
    const isLast = published !== null;
    for (const client of to) await checkOnlyMoved(client);
    const sync = new KeySync(targets);
    const onProgress = (done: number, total: number): void => onEvent({ type: 'copying', isLast, done, total });
    const kitKeys = await copyKit({ from, to, sync, published, onProgress });
    const namedKeys = names === null ? 0 : await copyNamedKeys({ from, to, names }, sync, isLast);
    const keys = kitKeys + namedKeys;
    onEvent({ type: 'copied', isLast, keys, written: sync.written });
    return { keys, namedKeys };
  }

  /** Copies the counters, and compares: nothing shuts the programs of one cluster out. */
  async #finishNames(copy: NamedCopy, targets: readonly TargetCell[]): Promise<number> {
    const { from, names } = copy;
    const countersOfAll = async (): Promise<string> =>
      JSON.stringify(await Promise.all(from.map(async (client) => [...(await names.countersOf(client))])));
    const before = await countersOfAll();
    const counters = await copyCounters(
      copy,
      targets.map((target) => this.#writesWhile(target)),
    );
    const sync = new KeySync(targets);
    await copyNamedKeys(copy, sync, true);
    const running = await runningOn(from, [], true);
    if (sync.changedLasting > 0 || (await countersOfAll()) !== before) running.push('a program that writes');
    if (running.length > 0) throw stillRunning(running);
    return counters;
  }

  /** May be repeated at any time, for example if a failover of a database has lost its switch. */
  async #complete(record: OutRecord): Promise<Decision> {
    const { from, to, databases } = this.#options;
    const decision = record.decision!;
    const { attempt, count, token, services } = decision;
    const stored = await Promise.all(to.map((client) => readRecord<InRecord>(client, IN_KEY)));
    if (to.length !== count || stored.some((entry, i) => entry?.value.attempt !== attempt || entry.value.index !== i)) {
      throw refusal(`the old set has moved to ${record.to}, and --to names other clusters`);
    }
    // An earlier command must not write into an open set.
    const targets: TargetCell[] = [];
    for (const [index, client] of to.entries()) {
      targets.push(await writeRecord(client, IN_KEY, stored[index]!.modRevision, stored[index]!.value));
    }
    for (const { name } of services) for (const client of from) await closeAgain(client, name, record.id, from.length);
    for (const { name: service, hasDatabase, outboxes } of services) {
      const database = databases.get(service) ?? null;
      if (database === null && !hasDatabase) continue;
      if (database === null) throw refusal(`${service} has a database: name it with --database ${service}=URL`);
      const change = { move: record.id, service, outboxes, count, token };
      if (await isSwitched(database, change)) continue;
      await checkDatabase(service, database, from);
      await switchDatabase(database, change);
    }
    for (const { name } of services) {
      for (const target of targets) await open(target.client, name, record.id, count, this.#writesWhile(target));
    }
    return decision;
  }
}

/**
 * Gives up a move that is not decided: opens the old set, and then empties the new set, if `to` is
 * given. Resolves with the number of emptied cells, or with null if there is no move.
 */
export async function abortMove(
  options: Pick<MoveOptions, 'from' | 'to' | 'environment'> & Pick<Names, 'countersOf'>,
): Promise<number | null> {
  const from = await inOrder(options.from, '--from', true);
  const stored = await readOutRecord(from);
  const writesWhile = (cell: TargetCell): UnguardedWrites => new UnguardedWrites(cell, options.environment);
  if (stored === null) {
    // A slow command may have closed a cell after its move was given up. One cell of a set does not
    // show whether there is a move.
    const isCell = (await from[0]!.get(CELL_KEY)) !== null || (await from[0]!.get(SAVED_CELL_KEY)) !== null;
    if (from.length > 1 || !isCell)
      await openSet(from, null, writesWhile({ client: from[0]!, guard: missing(OUT_KEY) }));
    return null;
  }
  const { id, to, decision, hasNames } = stored.value;
  if (decision !== undefined) {
    throw refusal(
      `the move to ${to} is decided, and cannot be given up: repeat the command without --abort to complete it. ` +
        'The way back is another move, into a new set',
    );
  }
  const home = await writeRecord(from[0]!, OUT_KEY, stored.modRevision, { ...stored.value, phase: 'aborting' });
  await openSet(from, id, writesWhile(home));
  let emptied = 0;
  for (const client of options.to) {
    const entry = await readRecord<InRecord>(client, IN_KEY);
    if (entry?.value.id !== id) continue;
    await checkOnlyMoved(client);
    const target = await writeRecord(client, IN_KEY, entry.modRevision, entry.value);
    if (hasNames) {
      await new KeySync([target]).run([], grouped(namedEntries(client), { cell: 0 }));
      await setCounters(client, await options.countersOf(client), new Map(), writesWhile(target));
    }
    await empty(target, writesWhile(target));
    emptied++;
  }
  await writeGuarded(home, [del(OUT_KEY)]);
  return emptied;
}

/** Deletes the keys of the kit and the closed spaces, and the record last. */
async function empty(target: TargetCell, writes: UnguardedWrites): Promise<void> {
  const { client } = target;
  await writeGuarded(target, [delPrefix('kit/t/')]);
  for (const service of await servicesOf([client])) {
    const { prefix, moved } = new ServiceKeys(service);
    await writeGuarded(target, [delRange(prefix, moved), delRange(`${moved}\0`, endOf(prefix))]);
    await writes.run(`deleted the shard space ${service}`, () => client.shards(service).delete());
    await writeGuarded(target, [del(moved)]);
  }
  await writeGuarded(target, [delPrefix(KIT_PREFIX)]);
}

/** Resolves with false if an instance is in the space. */
function close(client: Client, service: string, count: number, writes: UnguardedWrites): Promise<boolean> {
  return writes.run(`closed the shard space ${service}`, () => closeSpace(client, service, count));
}

/** A command that was taken over may have opened a space of the old set, but never its mark. */
async function closeAgain(client: Client, service: string, move: string, count: number): Promise<void> {
  if ((await readMovedMark(client, service))?.move !== move || (await closeSpace(client, service, count))) return;
  throw stillRunning([`an instance of ${service}`]);
}

/** Opens the old set for services and for the programs of `cells.of`. */
async function openSet(from: readonly Client[], move: string | null, writes: UnguardedWrites): Promise<void> {
  await openAll(from, move, writes);
  for (const client of from) await restoreCellRecord(client, writes);
}

async function openAll(from: readonly Client[], move: string | null, writes: UnguardedWrites): Promise<void> {
  for (const service of await servicesOf(from))
    for (const client of from) await open(client, service, move, from.length, writes);
}

/** Lets a service start in a cell that a move has closed. Null: any move out of this cell. */
async function open(
  client: Client,
  service: string,
  move: string | null,
  count: number,
  writes: UnguardedWrites,
): Promise<void> {
  const entry = await readRecord<MovedMark>(client, new ServiceKeys(service).moved);
  const mark = entry?.value;
  const isOwn = move === null ? mark?.move !== undefined && mark.to !== null : mark?.move === move;
  if (entry !== null && !isOwn) return;
  const space = client.shards(service);
  const shards = await shardCountOf(client, service);
  const isClosed = shards === closedSize(count);
  if (entry === null && shards !== null && !isClosed) return;
  await writes.run(`opened the shard space ${service}`, async () => {
    if (isClosed) await space.delete();
    // The size shows a later start or move how the service runs.
    if (shards === null || isClosed) await space.create({ shards: SHARDS / count, drainTimeout: DRAIN_TIMEOUT });
  });
  // The mark was read before the checks, and a command that takes the move over writes it again.
  if (entry !== null) await client.delete(entry.key, { condition: entry.modRevision });
}

/** Without its record, clients of the set refuse a cell. */
async function hideCellRecord(client: Client): Promise<void> {
  const entry = await client.get(CELL_KEY);
  if (entry === null) return;
  const save = () => client.put(SAVED_CELL_KEY, entry.value, { contentType: entry.contentType });
  await save();
  // Nodes refuse every other form of this delete.
  await client.delete(CELL_KEY, { condition: entry.modRevision, prev: true });
  // Another command may have given the move up since, and deleted the copy.
  await save();
}

async function restoreCellRecord(client: Client, writes: UnguardedWrites): Promise<void> {
  const saved = await client.get(SAVED_CELL_KEY);
  if (saved === null) return;
  const { value, contentType } = saved;
  if ((await client.get(CELL_KEY)) === null) {
    await writes.run('restored a cell record', () => client.put(CELL_KEY, value, { condition: 'absent', contentType }));
  }
  await client.delete(SAVED_CELL_KEY, { condition: saved.modRevision });
}
