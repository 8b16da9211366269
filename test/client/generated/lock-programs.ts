/**
 * Generates programs that use locks, semaphores and elections: with shared clients and leases,
 * nested calls, aborts, `close()` at any moment, functions that throw or are slow, and cut links.
 * Some locks are on the lease of an instance of a shard space, which closes or is abandoned.
 *
 * A function obeys its signal in time. After a loss, that is within the lock delay. After `close()`
 * on a sound link, it is within `closeTimeout` and half of the TTL.
 */
import type { Client, Hold, Lease, ShardInstance } from '../../../src/client/index.ts';
import { KvorumError } from '../../../src/errors.ts';
import { simCluster, type SimCluster } from '../../../src/testing/index.ts';
import { Random } from '../../../src/testing/random.ts';
import { linkedClient } from './lock-link.ts';
import { LockOracle } from './lock-oracle.ts';

const TTL_MS = 1500;
const CLOSE_MS = 600;
const DELAY_MS = 400;
/** Time within which all calls and faults begin. */
const ACTIVE_MS = 4000;
/** Time within which all calls must end afterwards, even if each waits for an expiry. */
const SETTLE_MS = 120_000;
const KINDS = ['lock', 'lock', 'shared', 'semaphore', 'election'] as const;
const EXPECTED: ReadonlySet<string> = new Set([
  'ERR_LOCK_HELD',
  'ERR_LOCK_LOST',
  'ERR_LEASE_NOT_FOUND',
  'ERR_CLOSED',
  'ERR_TIMEOUT',
  'ERR_SESSION_EXPIRED',
]);
const OWN_ERROR = new Error('an error of the program');

type Kind = (typeof KINDS)[number];

/** A process. Its clients share its lease. */
interface Program {
  readonly name: string;
  readonly clients: readonly Client[];
  readonly lease: Lease;
  readonly instance: ShardInstance | null;
  readonly hasCuts: boolean;
}

/** Plays one seed, and resolves with its faults. */
export async function playLocks(seed: number, log?: (line: string) => void): Promise<readonly string[]> {
  const cluster = await simCluster({ seed, nodes: 1 });
  try {
    return await new LockWorld(cluster, new Random(seed).fork(), log).play();
  } finally {
    cluster.close();
  }
}

class LockWorld {
  readonly #cluster: SimCluster;
  readonly #random: Random;
  readonly #log: (line: string) => void;
  readonly #oracle = new LockOracle();
  readonly #kinds: readonly Kind[];
  readonly #delayMs: number;
  #calls = 0;

  constructor(cluster: SimCluster, random: Random, log?: (line: string) => void) {
    this.#cluster = cluster;
    this.#random = random;
    this.#log = (line) => log?.(`${cluster.now.toFixed(1).padStart(9)} ${line}`);
    this.#kinds = [random.pick(KINDS), random.pick(KINDS)];
    this.#delayMs = random.pick([0, DELAY_MS]);
  }

  async play(): Promise<readonly string[]> {
    const [cluster, random, oracle] = [this.#cluster, this.#random, this.#oracle];
    const programs: Program[] = [];
    for (const name of ['a', 'b', 'c'].slice(0, random.pick([2, 3]))) programs.push(await this.#start(name));
    for (let left = random.pick([6, 12, 18]); left > 0; left--) {
      this.#sometime(() => void this.#call(random.pick(programs), false));
    }
    await cluster.advance(ACTIVE_MS);
    // The leases stay open, so that their end cannot free a lock that was forgotten.
    await this.#settle();
    for (const { name, clients } of programs) for (const client of clients) void this.#close(name, client);
    await this.#settle();
    return oracle.faults;
  }

  async #settle(): Promise<void> {
    const limit = this.#cluster.now + SETTLE_MS;
    while (this.#oracle.openCalls.length > 0 && this.#cluster.now < limit) await this.#cluster.advance(250);
    const { openCalls, faults } = this.#oracle;
    if (openCalls.length > 0) faults.push(`calls hang: ${openCalls.join(', ')}`);
  }

  async #start(name: string): Promise<Program> {
    const random = this.#random;
    const options = { closeTimeout: CLOSE_MS, timeout: 1500, attemptTimeout: 300 };
    const linked = Array.from({ length: random.pick([1, 1, 2]) }, () =>
      linkedClient(this.#cluster, options, random.pick([1, 30])),
    );
    const clients = linked.map(({ client }) => client);
    const lease = await this.#cluster.run(clients[0]!.lease({ ttl: TTL_MS }));
    const joining = { shards: 16, ttl: TTL_MS, onAcquire: () => undefined, onError: () => undefined };
    const instance = random.chance(0.3) ? await this.#cluster.run(clients[0]!.shards('space').join(joining)) : null;
    if (instance !== null && random.chance(0.6)) {
      const end = random.pick(['close', 'abandon'] as const);
      this.#sometime(() => void this.#close(`instance of ${name} (${end})`, { close: () => instance[end]() }));
    }
    const hasCuts = random.chance(0.4);
    for (let left = hasCuts ? random.pick([1, 2]) : 0; left > 0; left--) {
      const { link } = random.pick(linked);
      this.#sometime(() => {
        const ms = random.float() * 1.5 * TTL_MS;
        this.#log(`${name}: link is cut for ${Math.round(ms)} ms`);
        link.isCut = true;
        this.#cluster.time.schedule(ms, () => (link.isCut = false));
      });
    }
    if (random.chance(0.35)) this.#sometime(() => void this.#close(name, random.pick(clients)));
    if (random.chance(0.15)) this.#sometime(() => void this.#close(`lease of ${name}`, lease));
    return { name, clients, lease, instance, hasCuts };
  }

  #sometime(task: () => void): void {
    // Later than the start of all programs, and often at the same time as another event.
    const ms = this.#random.float() * (ACTIVE_MS - 1000);
    const at = this.#cluster.now + 1000 + ms;
    this.#cluster.time.schedule((this.#random.chance(0.5) ? at : at - (at % 250)) - this.#cluster.now, task);
  }

  #close(what: string, closable: Pick<Lease, 'close'>): Promise<void> {
    this.#log(`${what}: close`);
    return this.#watch(`close of ${what}`, closable.close());
  }

  async #watch(who: string, call: Promise<unknown>): Promise<void> {
    try {
      await this.#oracle.expectEnd(who, call);
      this.#log(`${who} resolves`);
    } catch (error) {
      this.#log(`${who} rejects: ${String(error)}`);
      if (error === OWN_ERROR || (KvorumError.is(error) && EXPECTED.has(error.code))) return;
      this.#oracle.faults.push(`${who} fails: ${String(error)}`);
    }
  }

  #call(program: Program, isNested: boolean): Promise<void> {
    const random = this.#random;
    const who = `${program.name}${++this.#calls}`;
    const kind = random.pick(this.#kinds);
    const client = random.pick(program.clients);
    // An id says nothing about the process, so only the client that made the lease knows it.
    const id = client === program.clients[0] ? (program.instance?.lease ?? program.lease.id) : null;
    const lease = random.pick([null, program.lease, program.instance === null ? program.lease : id, id]) ?? undefined;
    // A nested call without a limit could wait for its own caller.
    const wait = random.pick(isNested ? [0, 500] : [0, 500, 5000, Infinity]);
    const abort = new AbortController();
    if (random.chance(0.2)) {
      this.#cluster.time.schedule(random.float() * random.pick([5, 50, 1000]), () => abort.abort(OWN_ERROR));
    }
    const options = { ttl: TTL_MS, lease, wait, signal: abort.signal };
    const delay = kind === 'election' ? 0 : this.#delayMs;
    const mode = kind === 'shared' && random.chance(0.6) ? 'read' : 'write';
    const permits = kind === 'semaphore' ? random.pick([2, 2, 2, 3]) : mode === 'read' ? Infinity : 1;
    const isPlain = kind === 'semaphore' || random.chance(0.25);
    const leased = lease === undefined ? 'no lease' : typeof lease;
    this.#log(`${who} calls ${kind} of ${permits}: ${leased}, wait ${wait}, delay ${delay}${isPlain ? ', plain' : ''}`);
    // The client does not know the work under a plain handle, so that work stops at once.
    const lagMs = isPlain ? 0 : program.hasCuts ? delay * 0.9 : CLOSE_MS + TTL_MS / 2;
    const work = (hold: Hold): Promise<void> => this.#work(program, hold, { who, name: kind, permits, lagMs });
    const plainly = async (acquired: Promise<Hold>): Promise<void> => {
      const hold = await acquired;
      try {
        if (!hold.signal.aborted) await work(hold);
      } finally {
        // Some programs forget a lost handle, or close it much later.
        if (!hold.signal.aborted || random.chance(0.4)) await hold.close();
        else if (random.chance(0.5)) await this.#sleep(random.float() * 3 * TTL_MS).then(() => hold.close());
      }
    };
    if (kind === 'semaphore') return this.#watch(who, plainly(client.semaphore(kind, permits, { ...options, delay })));
    if (kind === 'election') {
      return this.#watch(
        who,
        isPlain ? plainly(client.election(kind).campaign(options)) : client.withElection(kind, options, work),
      );
    }
    const locking = { ...options, delay, mode } as const;
    return this.#watch(who, isPlain ? plainly(client.lock(kind, locking)) : client.withLock(kind, locking, work));
  }

  async #work(
    program: Program,
    { signal, token }: Hold,
    { lagMs, ...work }: { who: string; name: string; permits: number; lagMs: number },
  ): Promise<void> {
    const random = this.#random;
    this.#log(`${work.who} begins with token ${token}`);
    const end = this.#oracle.begin({ ...work, token });
    const stopped = new Promise<void>((resolve) => {
      const stop = (): void => {
        this.#log(`${work.who} is signalled: ${String(signal.reason)}`);
        const ms = random.pick([0, 0.3, 1]) * lagMs;
        if (ms > 0) this.#cluster.time.schedule(ms, resolve);
        else resolve(end());
      };
      if (signal.aborted) stop();
      else signal.addEventListener('abort', stop);
    });
    const steps = async (): Promise<void> => {
      if (random.chance(0.5)) await this.#sleep(random.float() * 100);
      if (random.chance(0.2)) await this.#call(program, true);
      if (random.chance(0.04)) await this.#close(program.name, random.pick(program.clients));
      if (random.chance(0.02)) await this.#close(`lease of ${program.name}`, program.lease);
      await this.#sleep(random.float() * random.pick([10, 300, 2 * TTL_MS]));
    };
    await Promise.race([this.#oracle.expectEnd(`steps of ${work.who}`, steps()), stopped]);
    end();
    this.#log(`${work.who} ends`);
    if (random.chance(0.15)) throw OWN_ERROR;
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.#cluster.time.schedule(ms, resolve));
  }
}
