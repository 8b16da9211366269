/**
 * Locks that guard a resource, which refuses every token below the largest one so far. Clients wait
 * in queues on other nodes and give up waiting. Holders are paused for longer than their lease and
 * then still write, or abandon the lock. Semaphores, read-write locks, elections and barriers run
 * as well.
 */
import { check } from '../../../src/checker/index.ts';
import { KvorumError } from '../../../src/errors.ts';
import type { LockAnswer } from '../../../src/api/coordination.ts';
import type { KvorumNode } from '../../../src/api/kvorum-node.ts';
import type { Random } from '../../../src/testing/random.ts';
import type { SimNode } from '../../../src/testing/sim-node.ts';
import { History, type Open } from '../history.ts';
import type { Grant, LogRules } from '../log-rules.ts';
import { LeaseWatch } from './lease-watch.ts';
import { contradict, thinkMs, type Stage, type Workload } from './workload.ts';

const MAX_STEPS = 5_000_000;
const MAX_TRIES = 3;

/** Lock names in use, and how each is acquired. */
const NAMES = ['x1', 'x2', 'rw', 'sem', 'chief', 'gate'] as const;
type Name = (typeof NAMES)[number];
const EXCLUSIVE: ReadonlySet<string> = new Set(['x1', 'x2']);

interface Held {
  readonly name: Name;
  readonly token: number;
  readonly lease: string;
  readonly ttlMs: number;
}

interface Write extends Held {
  /** Virtual milliseconds. */
  readonly at: number;
  readonly accepted: boolean;
}

interface Taken extends Held {
  readonly node: string;
  readonly leader: string | null;
}

interface Ask {
  readonly timeoutMs: number;
  readonly waitMs: number;
  readonly ttlMs: number;
  readonly lease: string | null;
  readonly key: string | null;
  readonly mode: 'read' | 'write';
}

export class LockHolders implements Workload {
  readonly #stage: Stage;
  readonly #random: Random;
  readonly #watch: LeaseWatch;
  readonly #history = new History();
  readonly #accepted = new Map<string, number>();
  readonly #writes: Write[] = [];
  readonly #taken: Taken[] = [];
  /** Few names, so that there are queues. */
  readonly #pool: readonly Name[];
  #names = 0;

  constructor(stage: Stage, random: Random) {
    this.#stage = stage;
    this.#random = random;
    this.#watch = new LeaseWatch(stage);
    const rng = random.fork();
    this.#pool = ['x1', ...[1, 2].map(() => rng.pick(NAMES))] as const;
  }

  async run(): Promise<void> {
    const { locks } = this.#stage.plan.coordination;
    await Promise.all(Array.from({ length: locks }, (_, i) => this.#client(`x${i + 1}`, this.#random.fork())));
  }

  async #client(client: string, rng: Random): Promise<void> {
    const { asking } = this.#stage;
    while (!this.#stage.stopped) {
      await asking.sleep(thinkMs(this.#stage, rng));
      if (this.#stage.stopped) return;
      const name = rng.pick(this.#pool);
      const turn = `${client}.${++this.#names}`;
      if (EXCLUSIVE.has(name) && rng.chance(0.1)) {
        await this.#query(turn, name, rng);
        continue;
      }
      if (rng.chance(0.02)) {
        const node = rng.pick(asking.cluster.nodes);
        await asking.ask({ what: `${turn} breaks ${name} on ${node.name}`, node, timeoutMs: 500 }, (running) =>
          running.locks.break(name, { timeoutMs: 500 }),
        );
      }
      const held = await this.#acquire(turn, name, rng);
      if (held !== null && name !== 'gate') await this.#use(turn, held, rng);
    }
  }

  async #acquire(turn: string, name: Name, rng: Random): Promise<Held | null> {
    const { asking } = this.#stage;
    const ttlMs = rng.pick([1000, 1500, 3000]);
    const lease = rng.chance(0.3) ? await this.#lease(turn, ttlMs, rng) : null;
    const open = EXCLUSIVE.has(name) ? this.#history.call(turn, 'acquire', name, null) : null;
    const ask: Ask = {
      timeoutMs: rng.pick([300, 1000, 4000]),
      waitMs: rng.pick([0, 300, 1500, 5000]),
      ttlMs,
      lease,
      key: rng.chance(0.3) ? `${turn} once` : null,
      mode: rng.chance(0.6) ? 'read' : 'write',
    };
    let unknown = false;
    for (let tries = 1; tries <= MAX_TRIES; tries++) {
      const node = rng.pick(asking.cluster.nodes);
      const controller = new AbortController();
      const left = rng.chance(0.15)
        ? asking.cluster.time.schedule(rng.float() * (ask.waitMs + 100), () => {
            controller.abort(new KvorumError('ERR_TIMEOUT', 'the caller has gone', { outcome: 'unknown' }));
          })
        : null;
      const { timeoutMs, waitMs } = ask;
      const { answer, outcome } = await asking.ask(
        {
          what: `${turn} wants ${name} on ${node.name}, try ${tries}`,
          node,
          timeoutMs: timeoutMs + waitMs,
          input: JSON.stringify(ask),
        },
        (running) => take(running, name, turn, ask, controller.signal),
      );
      left?.();
      if (controller.signal.aborted) asking.marks.hit('a caller leaves while it waits for a lock');
      if (answer !== null) return this.#took(name, answer, node, open);
      unknown ||= outcome === 'unknown';
      // A request with an idempotency key or with the client's own lease can be retried.
      const safe = ask.key !== null || lease !== null;
      if (outcome !== 'unknown' || !safe || this.#stage.stopped || controller.signal.aborted) break;
    }
    // A waiter may have got the lock and lost it again without hearing of either. Then other
    // clients have seen its token.
    if (!unknown && ask.waitMs === 0) open?.fail();
    return null;
  }

  async #lease(turn: string, ttlMs: number, rng: Random): Promise<string | null> {
    const { asking } = this.#stage;
    const node = rng.pick(asking.cluster.nodes);
    const at = asking.now;
    const { answer } = await asking.ask(
      { what: `${turn} wants a lease on ${node.name}`, node, timeoutMs: 500 },
      (running) => running.leases.grant({ ttlMs, timeoutMs: 500 }),
    );
    if (answer === null) return null;
    this.#watch.acknowledged(answer.id, at);
    return answer.id;
  }

  #took(name: Name, { token, lease, ttlMs }: LockAnswer, node: SimNode, open: Open | null): Held {
    open?.ok(token);
    const held = { name, token, lease, ttlMs };
    this.#taken.push({ ...held, node: node.name, leader: this.#stage.asking.cluster.leader?.name ?? null });
    return held;
  }

  /** Writes with the token. Sometimes renews, and sometimes pauses for too long. */
  async #use(turn: string, held: Held, rng: Random): Promise<void> {
    const { asking } = this.#stage;
    const { name, token, ttlMs, lease } = held;
    const writes = rng.pick([1, 2, 5]);
    for (let i = 0; i < writes; i++) {
      await asking.sleep(rng.chance(0.1) ? ttlMs * (1 + rng.float()) : (rng.float() * ttlMs) / 6);
      if (EXCLUSIVE.has(name)) this.#write(turn, held);
      if (rng.chance(0.4) && !(await this.#watch.renew(turn, lease, rng.pick(asking.cluster.nodes), ttlMs / 3))) break;
      if (rng.chance(0.2)) await this.#guarded(turn, held, rng);
    }
    if (EXCLUSIVE.has(name)) this.#write(turn, held);
    if (rng.chance(0.25)) return;
    const node = rng.pick(asking.cluster.nodes);
    const timeoutMs = rng.pick([300, 1000]);
    const open = EXCLUSIVE.has(name) ? this.#history.call(`${turn}/release`, 'release', name, token) : undefined;
    const question = { what: `${turn} releases ${name} ${token} on ${node.name}`, node, timeoutMs };
    await asking.ask(open === undefined ? question : { ...question, open }, async (running, answered) => {
      if (name === 'chief') return running.elections.resign(name, { token }, { timeoutMs });
      const answer = await running.locks.release(name, rng.chance(0.5) ? { token } : { lease }, { timeoutMs });
      answered.ok(answer.released);
      return answer;
    });
  }

  /** Resource outside of the cluster: it remembers the largest token so far. */
  #write(turn: string, held: Held): void {
    const { name, token } = held;
    const accepted = token >= (this.#accepted.get(name) ?? 0);
    if (accepted) this.#accepted.set(name, token);
    else this.#stage.asking.marks.hit('a stale holder is fenced out');
    this.#writes.push({ ...held, at: this.#stage.asking.now, accepted });
    this.#history.call(`${turn}/write`, 'write', name, token).ok(accepted);
  }

  /** Writes to the key-value store on condition of the token. */
  async #guarded(turn: string, { name, token }: Held, rng: Random): Promise<void> {
    const { asking } = this.#stage;
    const node = rng.pick(asking.cluster.nodes);
    const value = `${turn} ${++this.#names}`;
    await asking.ask(
      { what: `${turn} writes under ${name} ${token} on ${node.name}`, node, timeoutMs: 500 },
      async (running) => {
        if (name === 'chief' && rng.chance(0.5))
          return running.elections.proclaim(name, { token, value }, { timeoutMs: 500 });
        return running.txn(
          {
            if: [{ lock: name, target: 'token', operator: '=', value: token }],
            then: [{ put: { key: `guarded/${name}`, value } }],
          },
          { timeoutMs: 500 },
        );
      },
    );
  }

  async #query(turn: string, name: Name, rng: Random): Promise<void> {
    const { asking } = this.#stage;
    const node = rng.pick(asking.cluster.nodes);
    const open = this.#history.call(turn, 'query', name, null);
    await asking.ask(
      { what: `${turn} looks at ${name} on ${node.name}`, node, timeoutMs: 500, open },
      async (running, answered) => {
        const { holders } = await running.locks.get(name, { timeoutMs: 500 });
        answered.ok(holders[0]?.token ?? null);
      },
    );
  }

  finish(): Promise<void> {
    return this.#watch.finish();
  }

  check(rules: LogRules): void {
    this.#watch.check(rules);
    const grants = new Map<string, Grant>();
    for (const grant of rules.grants) grants.set(`${grant.name} ${grant.lease} ${grant.token}`, grant);
    const { marks } = this.#stage.asking;
    for (const taken of this.#taken) {
      const grant = grants.get(`${taken.name} ${taken.lease} ${taken.token}`);
      // The caller that completes a barrier gets its answer from its own entry.
      if (grant === undefined) contradict(taken, rules.grants.filter(({ name }) => name === taken.name).slice(-3));
      if (grant.waited && taken.leader !== null && taken.node !== taken.leader) {
        marks.hit('a waiter on a follower gets the lock');
      }
    }
    for (const write of this.#writes) {
      if (write.accepted) continue;
      const grant = grants.get(`${write.name} ${write.lease} ${write.token}`);
      const ended = grant === undefined || grant.endedAt === null ? undefined : rules.steps[grant.endedAt];
      // No later holder can have written while this one held the lock.
      if (ended === undefined || ended.at > write.at) contradict(write, { ...grant, endedAt: ended?.at });
    }
    const result = check(
      this.#history.operations.filter(({ fail }) => fail !== true),
      { model: 'lock', budget: { maxSteps: MAX_STEPS } },
    );
    if (result.verdict !== 'bad') return;
    const culprits = result.parts[0]?.culprits.map((one) => JSON.stringify(one)).join('\n  ') ?? '';
    throw new Error(`the history of a lock is bad: ${result.reason}\n  ${culprits}`);
  }
}

function take(running: KvorumNode, name: Name, turn: string, ask: Ask, signal: AbortSignal): Promise<LockAnswer> {
  const { timeoutMs, waitMs, ttlMs, lease, key, mode } = ask;
  const options = {
    timeoutMs,
    waitMs,
    owner: { turn },
    signal,
    ...(lease === null ? { ttlMs } : { lease }),
    ...(key === null ? {} : { once: { key } }),
  };
  switch (name) {
    case 'x1':
      return running.locks.acquire(name, options);
    case 'x2':
      return running.locks.acquire(name, { ...options, delayMs: 300 });
    case 'rw':
      return running.locks.acquire(name, { ...options, mode });
    case 'sem':
      return running.locks.acquire(name, { ...options, permits: 2 });
    case 'chief':
      return running.elections.campaign(name, { ...options, value: turn });
    case 'gate':
      return running.barriers.enter(name, { ...options, parties: 2 });
  }
}
