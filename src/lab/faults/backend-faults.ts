/**
 * Faults at the answers of backends. When a database or a provider answers, its work is done, but
 * the instance does not know that yet. If the answer is lost, a careless retry charges twice. If
 * the instance dies, the next step is never taken. If it is paused, it goes on with old data. So
 * each of these faults visits the kinds of requests in turn, with one request for each injection.
 */
import { setTimeout as delay } from 'node:timers/promises';

import type { RequestKind, Role } from '../network/request-kinds.ts';
import type { Instance } from '../service/instance.ts';
import type { Chance, Fault } from '../types.ts';
import { holdsWithin } from '../until.ts';
import { outlast } from './holder-faults.ts';
import { kill } from './plain-faults.ts';
import type { BackendAnswer, Scope } from './scope.ts';

/** A rarer kind, such as a statement of a migration, is not worth waiting for. */
const MIN_COUNT = 3;
/** A kind without a request for this time is not waited for either. */
const RECENT_MS = 10_000;
/** A kind with less than this share of the median count comes last, since it may not come soon. */
const RARE_SHARE = 0.25;
/** Ends a round even if a service makes up new kinds all the time. */
const MAX_KINDS_PER_ROUND = 100;
/** A wait for a kind lasts for this time and this number of answers, since a service may stall. */
const WAIT = { ms: 1000, answers: 30, maxMs: 4000 };
/** Waits in vain for one kind in a round. Background work may stand still after the last fault. */
const MAX_MISSES = 3;
/** After so many waits for a promising kind, an injection takes any kind that comes. */
const AIMED_WAITS = 2;
/** Pause of an instance that holds nothing: time for the other instances to overtake it. */
const PLAIN_PAUSE_MS = 1000;

export interface Strike {
  /** Roles of requests, from the most promising one. */
  readonly order: readonly Role[];
  /** Must take effect before its first `await`, after which the answer is passed on. */
  hit(scope: Scope, instance: Instance, answer: BackendAnswer): Promise<Fault>;
}

const WRITES_FIRST = ['commit', 'write', 'read', 'begin', 'kit'] as const;

export const LOSE: Strike = {
  order: WRITES_FIRST,
  async hit(_, { name }, answer) {
    answer.drop();
    return { what: `${name} lost ${textOf(answer)}`, heal: async () => {} };
  },
};

export const KILL: Strike = {
  order: WRITES_FIRST,
  async hit(scope, instance, answer) {
    const killed = kill(scope, instance);
    answer.drop();
    return { ...(await killed), what: `${instance.name} was killed at ${textOf(answer)}` };
  },
};

export const PAUSE: Strike = {
  // After a write, the locks of its transaction keep a successor out.
  order: ['read', 'begin', 'write', 'commit', 'kit'],
  async hit(scope, instance, answer) {
    instance.pause();
    const holding = scope.holders.current().findLast((each) => each.instance === instance.name);
    const hasExpired = holding !== undefined && (await outlast(scope, holding));
    if (!hasExpired) await delay(PLAIN_PAUSE_MS);
    return {
      what: `${instance.name} was paused at ${textOf(answer)}${hasExpired ? `, until ${holding.what} had expired` : ''}`,
      heal: async () => instance.resume(),
    };
  },
};

function textOf({ kind, text }: BackendAnswer): string {
  return `the answer of ${kind.backend} to ${text}`;
}

/** BackendTour takes one strike to each kind of request. */
export class BackendTour {
  readonly #scope: Scope;
  readonly #strike: Strike;
  /** Kinds that this round has hit, or has given up. */
  readonly #visited = new Set<RequestKind>();
  readonly #misses = new Map<RequestKind, number>();
  readonly #everHit = new Set<RequestKind>();
  #wasCutShort = false;

  constructor(scope: Scope, strike: Strike) {
    this.#scope = scope;
    this.#strike = strike;
  }

  /** Says how far the tour has come. */
  get progress(): string {
    const { size } = this.#everHit;
    const rest = this.#wasCutShort
      ? ', and had no time for the others: to hit all, name it in faults and set no time'
      : '';
    return `hit ${size} ${size === 1 ? 'kind' : 'kinds'} of requests${rest}`;
  }

  /** Returns whether the round goes on. After a complete round, the next one begins anew. */
  continues(hasTime: boolean): boolean {
    const isComplete = this.#due().length === 0 || this.#visited.size >= MAX_KINDS_PER_ROUND;
    if (isComplete) for (const ofRound of [this.#visited, this.#misses]) ofRound.clear();
    this.#wasCutShort = !isComplete && !hasTime;
    return !isComplete && hasTime;
  }

  async inject(chance: Chance): Promise<Fault | null> {
    for (let waits = 0; waits < AIMED_WAITS; waits++) {
      const next = this.#next(chance);
      if (next === undefined) break;
      const fault = await this.#hitFirst((kind) => kind === next);
      if (fault !== null) return fault;
      this.#countMiss(next);
    }
    const other = await this.#hitFirst((kind) => !this.#visited.has(kind));
    if (other === null) for (const kind of this.#due()) this.#countMiss(kind);
    return other;
  }

  #countMiss(kind: RequestKind): void {
    const misses = (this.#misses.get(kind) ?? 0) + 1;
    this.#misses.set(kind, misses);
    if (misses === MAX_MISSES) this.#visited.add(kind);
  }

  #due(): RequestKind[] {
    const since = performance.now() - RECENT_MS;
    return this.#scope.requestKinds.all.filter(
      (kind) => kind.count >= MIN_COUNT && kind.answeredAt >= since && !this.#visited.has(kind),
    );
  }

  /** Backends take turns, so that the many statements of a database do not crowd out a provider. */
  #next(chance: Chance): RequestKind | undefined {
    const due = this.#due();
    const ranked = due.map((kind) => {
      const isSibling = ({ backend }: RequestKind): boolean => backend === kind.backend;
      const counts = due.filter(isSibling).map(({ count }) => count);
      const median = counts.sort((a, b) => a - b)[counts.length >> 1]!;
      const turn = [...this.#visited].filter(isSibling).length;
      const isRare = kind.count < RARE_SHARE * median;
      return {
        kind,
        rank: [
          turn,
          Number(isRare),
          // Each miss costs a place, so that a kind which has stopped does not hold up the others.
          this.#strike.order.indexOf(kind.role) + (this.#misses.get(kind) ?? 0),
          counts.length,
          -chance.float() * kind.count,
        ],
      };
    });
    // The first difference of the ranks decides.
    return ranked.sort((a, b) => a.rank.map((each, at) => each - b.rank[at]!).find(Boolean) ?? 0)[0]?.kind;
  }

  async #hitFirst(isWanted: (kind: RequestKind) => boolean): Promise<Fault | null> {
    const { lab, instances, backendTaps } = this.#scope;
    const { promise: fault, resolve } = Promise.withResolvers<Fault | null>();
    const since = performance.now();
    let answers = 0;
    const tap = (answer: BackendAnswer): void => {
      answers++;
      const instance = instances.find(({ name, isServing, paused }) => name === answer.from && isServing && !paused);
      if (instance === undefined || !isWanted(answer.kind)) return;
      backendTaps.delete(tap);
      this.#visited.add(answer.kind);
      this.#everHit.add(answer.kind);
      const startedAt = performance.now();
      const marks = [{ target: instance.name, at: startedAt, text: answer.text }];
      const hit = this.#strike.hit(this.#scope, instance, answer);
      resolve(hit.then((made) => ({ ...made, targets: [instance.name], startedAt, marks })));
    };
    backendTaps.add(tap);
    const isOver = (): boolean => answers >= WAIT.answers && performance.now() - since >= WAIT.ms;
    void holdsWithin(WAIT.maxMs, lab.signal, () => !backendTaps.has(tap) || isOver()).then(() => {
      if (backendTaps.delete(tap)) resolve(null);
    });
    return await fault;
  }
}
