/**
 * BriefingCache has the clock of the cluster, its leader and the rules for agents, as members have
 * last told them. It asks the linked members in turn, since any one of them may be cut off.
 */
import { KvorumError } from '../../errors.ts';
import { AccessRules, type AccessPolicy, type Need } from '../../machine/access/policy.ts';
import type { NodeId } from '../../raft/types.ts';
import type { AgentRules } from '../../api/access.ts';
import type { CallOptions } from '../../api/calls.ts';
import { forbidden } from '../api/access/access-gate.ts';
import { checkTimeout } from '../api/argument-checks.ts';
import type { NodeContext } from '../peers/node-context.ts';
import { CLOCK_TOLERANCE_MS } from '../platform/clock-watch.ts';
import { AGENTS, type Briefing } from '../remote/briefing.ts';
import { METHOD } from '../remote/protocol.ts';
import type { RemoteNode } from '../remote/remote-node.ts';

const RECORD = 'agent/rules';
/** Interval of requests, and so the time for which an agent may go by a former policy. */
const ASK_EVERY_MS = 3000;
/** Interval of requests while a call waits for the first briefing. */
const WAITING_MS = 100;
/** The time in a slower answer is not used: either process may have been suspended. */
const MAX_ROUND_TRIP_MS = 2000;

interface KeptRules {
  /** Revision of the member that told them. A member with a lower revision lags. */
  readonly revision: number;
  readonly policyRevision: number;
  readonly policy: string;
}

export interface BriefingCacheOptions extends Pick<NodeContext, 'env' | 'store' | 'staged' | 'logger'> {
  /** Returns the linked members. */
  readonly members: () => readonly RemoteNode[];
  /** Called after each briefing. */
  readonly changed: () => void;
}

export class BriefingCache implements AgentRules {
  readonly #options: BriefingCacheOptions;
  /** Members that owe an answer. A frozen member is asked only once. */
  readonly #asked = new WeakSet<RemoteNode>();
  /** Wakes the calls that wait for the first briefing. */
  readonly #waiters = new Set<() => void>();
  #kept: KeptRules | undefined;
  #rules: AccessRules | null;
  /** Clock of the cluster minus the monotonic clock. */
  #offsetMs: number | null = null;
  #leader: NodeId | null = null;
  #term = 0;
  #turn = 0;
  #stop: (() => void) | null = null;

  constructor(options: BriefingCacheOptions) {
    this.#options = options;
    const stored = options.store.node.get(RECORD) as KeptRules | { readonly policy: null } | undefined;
    // An agent of 0.10.0 or before has stored null if no member could tell it the rules.
    this.#kept = stored?.policy === null ? undefined : stored;
    this.#rules = rulesIn(this.#kept);
  }

  /** Last known leader. */
  get leader(): NodeId | null {
    return this.#leader;
  }

  /** True only if a member has said that no policy is enforced. */
  get isUnrestricted(): boolean {
    return this.#rules?.enforce === false;
  }

  /** Returns the clock of the cluster: the own clock, unless that is off. */
  wallTime(): number {
    const { env } = this.#options;
    const own = env.wallTime();
    const agreed = this.#offsetMs === null ? own : Math.floor(env.now() + this.#offsetMs);
    return Math.abs(agreed - own) < CLOCK_TOLERANCE_MS ? own : agreed;
  }

  start(): void {
    this.#stop = this.#options.env.every(ASK_EVERY_MS, () => this.refresh());
    this.refresh();
  }

  /** Asks the next member. */
  refresh(): void {
    const { logger, members } = this.#options;
    const free = members().filter((member) => !this.#asked.has(member));
    const member = free[this.#turn++ % free.length];
    if (member === undefined || this.#stop === null) return;
    this.#ask(member).catch((error: unknown) => logger.debug({ err: error }, 'a member gave no briefing'));
  }

  /**
   * Rejects with ERR_FORBIDDEN if agents may not do this, and with ERR_NO_LEADER if no member has
   * ever told the rules, nor does within the time limit.
   */
  async check(needs: readonly Need[], { timeoutMs, signal }: CallOptions): Promise<void> {
    if (needs.length === 0) return;
    const { env } = this.#options;
    const deadline = env.now() + checkTimeout(timeoutMs);
    while (this.#kept === undefined) {
      signal?.throwIfAborted();
      if (this.#stop === null) throw new KvorumError('ERR_CLOSED', 'the agent is closed');
      if (env.now() >= deadline) {
        throw new KvorumError('ERR_NO_LEADER', 'no member has told this agent its permissions yet; retry soon');
      }
      this.refresh();
      await this.#pause();
    }
    const refusal = this.refusal(needs);
    if (refusal !== null) throw refusal;
  }

  refusal(needs: readonly Need[]): KvorumError | null {
    const rules = this.#rules;
    const missing = rules?.refused(AGENTS, needs) ?? null;
    return rules === null || missing === null ? null : forbidden(AGENTS, missing, rules.explain(AGENTS, missing));
  }

  close(): void {
    this.#stop?.();
    this.#stop = null;
    for (const wake of this.#waiters) wake();
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        cancel();
        this.#waiters.delete(wake);
        resolve();
      };
      const cancel = this.#options.env.after(WAITING_MS, wake);
      this.#waiters.add(wake);
    });
  }

  async #ask(member: RemoteNode): Promise<void> {
    const sentMs = this.#options.env.now();
    this.#asked.add(member);
    try {
      const briefing = await member.ask<Briefing>(METHOD.briefing, [this.#kept?.policyRevision ?? -1]);
      if (this.#stop !== null) this.#take(briefing, sentMs);
    } finally {
      this.#asked.delete(member);
    }
  }

  #take([clockMs, leader, term, revision, policyRevision, policy]: Briefing, sentMs: number): void {
    const { env, changed } = this.#options;
    const nowMs = env.now();
    // A member without a leader may know too few clocks, but it can confirm the own clock.
    const isCredible = leader !== null || Math.abs(clockMs - env.wallTime()) < CLOCK_TOLERANCE_MS;
    if (nowMs - sentMs <= MAX_ROUND_TRIP_MS && (isCredible || this.#offsetMs === null)) {
      this.#offsetMs = clockMs - (sentMs + nowMs) / 2;
    }
    if (leader !== null && term >= this.#term) [this.#leader, this.#term] = [leader, term];
    if (policy !== null && revision >= (this.#kept?.revision ?? 0)) this.#keep({ revision, policyRevision, policy });
    changed();
  }

  #keep(kept: KeptRules): void {
    const { store, staged } = this.#options;
    this.#rules = rulesIn(kept);
    this.#kept = kept;
    store.node.set(RECORD, kept);
    staged();
    for (const wake of this.#waiters) wake();
  }
}

function rulesIn(kept: KeptRules | undefined): AccessRules | null {
  return kept === undefined ? null : new AccessRules({ policy: JSON.parse(kept.policy) as AccessPolicy, revoked: {} });
}
