/** ProcessGroup has what the simulated processes of a cluster share: HTTP, files, crash points. */
import type { DatabaseSync } from 'node:sqlite';
import TinyQueue from 'tinyqueue';

import { EPOCH_MS } from '../virtual-time.ts';
import { isWrite } from './transport-request.ts';
import { HttpNetwork } from './http-network.ts';
import { DatabaseFiles } from './process-database.ts';
import { SimPostgres, type Pglite } from './process-postgres.ts';
import type { ProcessSurroundings } from './process-runtime.ts';

/** Time after which a process that was crashed at a crash point starts again. */
const RESTART_MS = 1000;
/** Time in which the shards of a lost process get new owners: twice its lease. */
const TAKEOVER_MS = 10_000;

/** Process of the group. */
interface GroupMember {
  readonly name: string;
  crash(): void;
  startAfter(delayMs: number): void;
  skip(ms: number, holdMs: number): void;
  keepRejections(): void;
}

/** Crash of a process that `crashEverywhere` plans. */
export interface PlannedCrash {
  /** Number of the crash point; 0 for none. */
  readonly point: number;
  /** Crash points so far. */
  count: number;
  /** Process that has crashed, and what had happened before. Null if the point was not reached. */
  crashed: string | null;
}

export class ProcessGroup {
  readonly surroundings: ProcessSurroundings;
  readonly run: <T>(promise: Promise<T>) => Promise<T>;
  readonly http: HttpNetwork;
  readonly processes: GroupMember[] = [];
  plan: PlannedCrash | null = null;
  /** Time that was skipped so far. */
  skippedMs = 0;
  /** Virtual time at which the takeover after the last fault of a process is over. */
  recoveredAt = 0;
  /** Times at which services expect work that has no timer in the cluster, such as a retry. */
  readonly #work = new TinyQueue<number>();
  readonly #files = new DatabaseFiles();
  readonly #servers = new Map<Pglite, SimPostgres>();
  /** Number of effects: writes to the cluster, commits of databases, and messages. */
  #effects = 0;
  /** Null for a write to the cluster. */
  #lastEffect: string | null = 'its start';
  /** No crash point has followed `#lastEffect`, so a write in the background must not hide it. */
  #isEffectNew = false;
  /** Newest revision of the store at the last event. */
  #revision = 0;
  /** Last write that was sent to the cluster. */
  #lastWrite: unknown = null;
  /** State of the world at the last crash point of a process. */
  readonly #states = new WeakMap<object, string>();

  /** `run`: advances time until a promise settles. */
  constructor(surroundings: ProcessSurroundings, run: <T>(promise: Promise<T>) => Promise<T>) {
    this.surroundings = surroundings;
    this.run = run;
    const { time, random } = surroundings;
    this.http = new HttpNetwork({ time, random: random.fork(), onSent: (text) => this.noteEffect(text) });
  }

  /** Milliseconds since 1970, by a correct clock. */
  get wallNow(): number {
    return EPOCH_MS + this.surroundings.time.now + this.skippedMs;
  }

  /** Changes with each write, commit and message. */
  get state(): string {
    return `${this.revision} ${this.#effects}`;
  }

  expectWork(delayMs: number): void {
    if (delayMs < Infinity && this.nextWork() !== this.wallNow + delayMs) this.#work.push(this.wallNow + delayMs);
  }

  /** Returns the first future time of `expectWork`, or Infinity. */
  nextWork(): number {
    while ((this.#work.peek() ?? Infinity) <= this.wallNow) this.#work.pop();
    return this.#work.peek() ?? Infinity;
  }

  noteFault(): void {
    this.recoveredAt = this.surroundings.time.now + TAKEOVER_MS;
  }

  openDatabase(): DatabaseSync {
    return this.#files.open();
  }

  postgresOf(pglite: Pglite): SimPostgres {
    return this.#servers.getOrInsertComputed(pglite, () => new SimPostgres(pglite, this.surroundings.time));
  }

  noteEffect(text: string): void {
    this.#effects++;
    this.#lastEffect = text;
    this.#isEffectNew = true;
  }

  /** `method`: that of `TransportRequest`. */
  noteRequest(method: string, request: unknown): void {
    if (!isWrite(method)) return;
    this.#effects++;
    if (!this.#isEffectNew) this.#lastEffect = null;
    this.#lastWrite = request;
  }

  /**
   * Called before each event that reaches or leaves a process. The event is a crash point if
   * anything has changed outside of the process since its last one. Otherwise, a crash would leave
   * the same state as at that one.
   */
  onEvent(process: GroupMember): void {
    const { plan } = this;
    if (plan === null || plan.crashed !== null) return;
    const { revision, state } = this;
    if (revision !== this.#revision && !this.#isEffectNew) this.#lastEffect = null;
    this.#revision = revision;
    if (this.#states.get(process) === state) return;
    this.#states.set(process, state);
    this.#isEffectNew = false;
    if (++plan.count !== plan.point) return;
    plan.crashed = `${process.name}, after ${this.#lastEffect ?? writeOf(this.#lastWrite)}`;
    process.crash();
    process.startAfter(RESTART_MS);
  }

  /** Sets the clocks of all nodes and processes forward, also of those that start later. */
  jump(ms: number, holdMs: number): void {
    // All clocks jump together: a service that starts between two jumps would skip the time twice.
    for (const node of this.surroundings.nodes) node.jumpClock(ms);
    this.skippedMs += ms;
    for (const process of this.processes) process.skip(ms, holdMs);
  }

  close(): void {
    for (const process of this.processes) process.crash();
    this.#files.close();
  }

  /** Newest revision of the store; the sum of all cells. */
  get revision(): number {
    const newest: number[] = [];
    for (const node of this.surroundings.nodes) {
      if (node.state === 'running') newest[node.cell] = Math.max(newest[node.cell] ?? 0, node.node.head().revision);
    }
    return newest.reduce((sum, revision) => sum + revision, 0);
  }
}

/** Describes a write to the cluster by its first key or name. */
function writeOf(request: unknown): string {
  const [, key] = /"(?:key|name|space)":"([^"]+)"/u.exec(JSON.stringify(request)) ?? [];
  return `a write to the cluster${key === undefined ? '' : `, of ${key}`}`;
}
