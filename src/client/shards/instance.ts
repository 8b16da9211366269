/** An instance of a service in a shard space, from `join` to `close`. */
import { DEFAULT_INSTANCE_TTL_MS, MAX_INSTANCE_BYTES } from '../../api/client-limits.ts';
import { TRIAL_VERSION } from '../../api/shard-failures.ts';
import { pause, sleep, within } from '../../base/environment.ts';
import { shardOfKey } from '../../base/key-hash.ts';
import { isTransient } from '../../base/retry.ts';
import { utf8 } from '../../base/utf8.ts';
import { warn } from '../../base/warning.ts';
import { checkFunction, KvorumError } from '../../errors.ts';
import { RateMeter } from '../calls/rate-meter.ts';
import type { Attempt, ClientTransport } from '../transport/api.ts';
import type { RunOptions } from '../calls/open-call.ts';
import type { ClientContext } from '../client-context.ts';
import { releaseOrExpire, undoUnanswered } from '../locks/lease.ts';
import type { Entities, EntityOptions } from '../updates/entity-types.ts';
import { InstanceEntities } from '../updates/instance-entities.ts';
import { AcquireGate } from './acquire-gate.ts';
import { admissionNotice } from './drain/admission-notice.ts';
import type { AdmittedRequest } from './drain/admissions.ts';
import type { StreamLimits } from './drain/stream-wait.ts';
import { shardsWithRequests, asCallOf, isCallOf, isWorkOn } from './enclosing-call.ts';
import { Forwarder } from './forward/forwarder.ts';
import type { InstanceHealth } from './instance-health.ts';
import { InstanceLease } from './instance-lease.ts';
import { KeyTurns } from './key-turns.ts';
import { MapFeed } from './map-feed.ts';
import type { ClockReading, ShardsJoinAnswer, ShardsJoinRequest } from './messages.ts';
import { NotOwnerError } from './not-owner.ts';
import type { ShardCheck } from './options.ts';
import { OwnedShards } from './owned-shards.ts';
import type { Ownership, OwnershipOptions } from './ownership.ts';
import { checkKey } from './runtime-options.ts';
import type { Shard, ShardFunctions } from './shard.ts';
import { SpaceClash } from './space-clash.ts';
import { TrialShards } from './trial-shards.ts';
import { Withdrawal } from './withdrawal.ts';

/**
 * An instance that has joined a shard space. If its lease is lost, the instance joins again under a
 * new lease and starts without shards. If it cannot work while most instances can, it withdraws:
 * it leaves the space, and returns when it has recovered.
 */
export interface ShardInstance extends AsyncDisposable {
  readonly name: string;
  /**
   * Id of the lease. Changes when the instance joins again, after a loss or a withdrawal. A
   * withdrawal ends the locks on this lease, as `close` does.
   */
  readonly lease: string;
  /**
   * Whether the lease is alive, by the clock of this instance. False from its loss until the
   * instance has joined again, and after the end.
   */
  readonly isAlive: boolean;
  /** Why the instance has withdrawn, until it has returned or was closed. Otherwise null. */
  readonly withdrawal: string | null;
  /**
   * Clock of the cluster in milliseconds since 1970: the median of the voters' clocks, as of the
   * last renewal of the lease. Null until the cluster has responded within the TTL.
   */
  readonly clusterTime: number | null;
  /** Shards that this instance works on, in order. */
  readonly owned: readonly Shard[];
  /** Aborts when the instance was closed or abandoned. */
  readonly signal: AbortSignal;
  /**
   * Runs `call` if this instance owns the shard of the key, and waits while it is acquiring the
   * shard. Resolves with the result of `call`. Rejects with ERR_NOT_OWNER if this instance does not
   * own the shard. A handoff waits for running calls. Calls for the same key may overlap, unless
   * the instance has joined with `oneAtATime`.
   *
   * fastify and express answer ERR_NOT_OWNER with status 409 and the header `Kvorum-Owner`, and
   * `ShardSpace.route` then repeats the call at the owner. So use `run` before anything that has an
   * effect.
   *
   * @example
   * app.post('/orders/:id/pay', ({ params: { id } }) =>
   *   instance.run(id, ({ token }) => pay(id, token)),
   * );
   */
  run<T>(key: string, call: (shard: Shard) => T | Promise<T>): Promise<T>;
  /**
   * Returns the values of the keys that this instance owns. They are stored in Kvorum or in your
   * database, behind the fence of their shard. Sends nothing.
   *
   * @example
   * const carts = instance.entities<string[]>({ prefix: 'carts/' });
   * await carts.update('42', (cart) => [...(cart ?? []), 'cup']);
   */
  entities<T = unknown>(options: EntityOptions<T>): Entities<T>;
  /**
   * Passes a request of `node:http` to the owner of `key`, before its body is read. Resolves with
   * true if it has answered. False means that this instance owns the key until the handler ends the
   * response: a handoff waits for that, and entities and `run` still work. Only the loss of the
   * lease, the drain timeout or a commit without an answer ends the ownership earlier.
   *
   * If the caller hangs up, the handler has three quarters of the drain timeout to end the
   * response. A handoff closes event streams (`text/event-stream`) and WebSockets, so that the
   * browser reconnects. The option `waitForStreams` says how long it waits for them first.
   *
   * A request makes one hop, and is repeated only if it had no effect. The owner authenticates it
   * again, and finds the caller's address in `X-Forwarded-For`. If a peer with a private address,
   * such as your load balancer, has sent that header, it stays unchanged. With the option
   * `forwardSecret`, the owner sees the caller exactly as the first instance did. Trailers are
   * dropped. An upgrade or cleartext HTTP/2 cannot be forwarded, and causes a process warning at
   * each instance.
   *
   * Its own errors are JSON with `code` and `outcome`. These had no effect: 400 for a missing key,
   * 413 for a body of more than 8 MiB, and 503 if no owner is reached within the `timeout` of the
   * client, or 128 MiB are buffered. If the shard is draining, the request waits for up to the
   * drain timeout longer. These may have had an effect: 502 if the connection breaks, and 504 if
   * the owner loses its lease, or is silent for a minute before its answer. They have the headers
   * that `response` had before the call, such as those of CORS.
   *
   * @example
   * async function onRequest(request, reply) {
   *   if (await instance.forward(request.params.id, request.raw, reply.raw)) reply.hijack();
   * }
   * app.get('/carts/:id', { onRequest }, ({ params }) => carts.get(params.id));
   */
  forward(
    key: string | undefined,
    request: { readonly rawHeaders: readonly string[] },
    response: { readonly headersSent: boolean },
  ): Promise<boolean>;
  /**
   * Leaves the space. Hands over each shard as soon as its running calls have ended, and does not
   * wait for the next owners. Takes at most the drain timeout, or the TTL of the lease if the
   * cluster cannot be reached. May be repeated. Locks on the lease drain first, as in
   * `Lease.close`.
   *
   * Close your server afterwards. An instance that uses `forward` waits a further second, in which
   * the others learn that it has left. It then closes the event streams that it passes on, after
   * the same wait as in a handoff.
   */
  close(): Promise<void>;
  /**
   * Ends the lease at once, so that other instances get the shards. For an instance whose work has
   * certainly stopped, such as a child process that has exited.
   */
  abandon(): Promise<void>;
}

export interface InstanceOptions extends ShardFunctions {
  readonly request: ShardsJoinRequest;
  readonly health: InstanceHealth;
  readonly check?: ShardCheck | undefined;
  readonly isOneAtATime?: boolean;
  readonly forwardSecret?: string | undefined;
  readonly waitForStreamsMs?: number | undefined;
  /** The instance belongs to a service of the kit. */
  readonly isService: boolean;
  readonly onClock?: ((reading: ClockReading) => void) | undefined;
}

/**
 * Maximum number of calls that wait for a shard. The instance refuses more, and their callers try
 * again.
 */
const MAX_WAITING = 10_000;
/** Time limit of `close` for a pending join, and for the removal of a failure record. */
const JOIN_GRACE_MS = 1000;
/** Time in which others may still forward by an old map. A closing server would cut that off. */
const LINGER_MS = 1000;
const ENTITY_REMEDY =
  'use entities after forward() or inside run() for their id. In a flow step, timer or webhook, change the key with ' +
  'client.transact() or client.update(), or the row with SQL';

export class InstanceHandle implements ShardInstance {
  readonly #context: ClientContext;
  readonly #options: InstanceOptions;
  readonly #feed: MapFeed;
  readonly #shards = new OwnedShards();
  readonly #meter: RateMeter;
  readonly #gate: AcquireGate;
  readonly #closed = new AbortController();
  readonly #unsubscribe: () => void;
  readonly #withdrawal: Withdrawal;
  readonly #trials: TrialShards;
  readonly #clash: SpaceClash;
  readonly #turns: KeyTurns | null;
  #entities: InstanceEntities | null = null;
  #hasWarnedOfEntities = false;
  #forwarder: Forwarder | null = null;
  #lease: InstanceLease | null = null;
  /** True while the withdrawal decides when the instance joins. */
  #isWithdrawn = false;
  #shardCount = 0;
  #waiting = 0;
  /** Settles when no join is pending. */
  #joining: Promise<void> | null = null;
  /** Leases that were lost, until a shard map has the current lease. */
  readonly #lost: InstanceLease[] = [];
  #closing: Promise<void> | null = null;

  constructor(context: ClientContext, options: InstanceOptions) {
    if (context.isClosing) throw new KvorumError('ERR_CLOSED', 'this client was closed');
    this.#context = context;
    this.#options = options;
    this.#meter = new RateMeter(context.caller.environment);
    this.#gate = new AcquireGate(context.caller.environment, () => this.#lease?.isRenewalLate === true);
    const { request, health, check } = options;
    this.#feed = MapFeed.of(context, request.space);
    if (check !== undefined) health.startCheck(check, request.address);
    this.#withdrawal = new Withdrawal(context, {
      request,
      health,
      signal: this.signal,
      map: () => this.#feed.map,
      lease: () => (this.isAlive ? this.lease : null),
      held: () => this.#shards.held,
      leave: () => this.#withdraw(),
      join: (isTrial) => this.#return(isTrial),
      report: (error) => this.#report(error),
      warn: (error) => options.onError(error, { space: request.space, step: 'join', shard: null }),
    });
    this.#trials = new TrialShards(context.caller.environment, {
      map: () => this.#feed.map,
      release: (shard, trialLease) => {
        if (trialLease !== this.lease) this.#shards.get(shard)?.release();
      },
    });
    this.#clash = new SpaceClash(context, this, options.isService);
    const { environment, options: client } = context.caller;
    this.#turns = options.isOneAtATime === true ? new KeyTurns(environment, client.timeoutMs) : null;
    this.#unsubscribe = this.#feed.subscribe(() => this.#follow());
    context.trackWorker(this);
  }

  /** For `kvorum shards run`: milliseconds until the lease with this id counts as lost. */
  remaining(lease: string): number {
    return this.#lease?.id === lease ? this.#lease.remaining() : 0;
  }

  /** For `kvorum shards run`: true while the check fails, or the instance has withdrawn. */
  get isFailing(): boolean {
    return this.withdrawal !== null || this.#options.health.failure([]) !== null;
  }

  get name(): string {
    return this.#options.request.name;
  }

  get lease(): string {
    return this.#lease?.id ?? '';
  }

  get isAlive(): boolean {
    return this.#lease?.isAlive === true;
  }

  get withdrawal(): string | null {
    return this.#withdrawal.reason;
  }

  get clusterTime(): number | null {
    return this.#lease?.clusterTime ?? null;
  }

  get owned(): readonly Shard[] {
    return this.#shards.open;
  }

  get signal(): AbortSignal {
    return this.#closed.signal;
  }

  async run<T>(key: string, call: (shard: Shard) => T | Promise<T>): Promise<T> {
    checkFunction('call', call);
    checkKey(key);
    const serve = (): Promise<T> => this.#serve(key, (shard) => asCallOf(shard, call));
    return this.#turns === null ? serve() : this.#turns.run(key, serve);
  }

  entities<T>(options: EntityOptions<T>): Entities<T> {
    this.#entities ??= new InstanceEntities(this.#context, (id, call, limits) => this.#serveEntity(id, call, limits));
    return this.#entities.open(options);
  }

  forward(key: unknown, request: object, response: object): Promise<boolean> {
    this.#forwarder ??= new Forwarder(this.#context, {
      space: this.#feed.space,
      secret: this.#options.forwardSecret,
      lease: () => this.lease,
      limits: () => this.#streamLimits(this.#lease?.drainTimeoutMs ?? 0),
      admit: (own, admitted) => this.#admit(own, admitted),
      refusalOf: (other) => this.#notOwner(shardOfKey(other, this.#shardCount)),
    });
    return this.#forwarder.forward(key, request, response);
  }

  /**
   * Joins for the first time. Rejects with ERR_CLOSED if the client was closed, and as every write.
   */
  async join(run: RunOptions): Promise<void> {
    this.#joining = this.#join(this.#options.request, run);
    try {
      await this.#joining;
      this.signal.throwIfAborted();
    } catch (error) {
      this.#beginDrain('the instance has not joined');
      this.#forget();
      throw error;
    }
  }

  close(): Promise<void> {
    return (this.#closing ??= this.#close());
  }

  async abandon(): Promise<void> {
    this.#stopJoining('the instance was abandoned');
    try {
      // No shard drains: the lease ends with all ownerships, and the next owners wait for that.
      await this.#lease?.revoke('the instance was abandoned');
    } finally {
      this.#forwarder?.closeStreams(-Infinity);
      this.#forget();
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #join(request: ShardsJoinRequest, run: RunOptions): Promise<void> {
    const { onAcquire, onError, health } = this.#options;
    const { environment } = this.#context.caller;
    const { answer, sentAt } = await this.#ask(request, run);
    const options: OwnershipOptions = {
      environment,
      onAcquire,
      onError,
      space: request.space,
      scope: this.#context.scope,
      ...this.#streamLimits(answer.drainTimeoutMs),
      onDrain: () => announce?.(),
      meter: this.#meter,
      gate: this.#gate,
      isLeaseAlive: () => lease.isAlive,
      release: (ownership) => lease.release(ownership),
      giveUp: (shard) => health.giveUp(shard),
    };
    const lease = new InstanceLease(this.#context, answer, {
      space: request.space,
      name: request.name,
      sentAt,
      update: (holding) => this.#shards.update(holding, lease, options),
      onClock: (reading) => this.#options.onClock?.(reading),
      takeLoads: () => this.#meter.take(),
      onEnd: () => this.#leaseEnded(lease),
    });
    // No sender calls the draining owner of a service of the kit.
    const hasSenders = request.address !== undefined && !this.#options.isService;
    const announce = hasSenders ? admissionNotice(this.#context, request.space, lease, this.#shards) : null;
    this.#lease = lease;
    this.#shardCount = answer.shards;
    if (this.signal.aborted) await lease.revoke('the instance was closed');
    else this.#follow();
  }

  #streamLimits(drainTimeoutMs: number): StreamLimits {
    const { timeoutMs } = this.#context.caller.options;
    return { waitForStreamsMs: this.#options.waitForStreamsMs, timeoutMs, drainTimeoutMs };
  }

  /**
   * Sends the join. If its answer comes too late, the instance leaves at once, because nothing
   * works on its shards.
   */
  #ask(
    request: ShardsJoinRequest,
    run: RunOptions,
  ): Promise<{ readonly answer: ShardsJoinAnswer; readonly sentAt: number }> {
    const { space, name, ttlMs = DEFAULT_INSTANCE_TTL_MS } = request;
    return this.#context.runWithCleanup(async (addCleanup) => {
      const ask = (transport: ClientTransport, attempt: Attempt): Promise<ShardsJoinAnswer> =>
        transport.shardsJoin(request, attempt);
      const undo = ({ lease }: ShardsJoinAnswer, endsBy: number): Promise<void> =>
        releaseOrExpire(this.#context, endsBy, (transport, attempt) =>
          transport.shardsLeave({ space, name, lease, abandon: true }, attempt),
        );
      let sentAt = Infinity;
      const options = { ...run, ...undoUnanswered(this.#context, addCleanup, { ttlMs, ask, undo }) };
      const answer = await this.#context.caller.run('write', options, (transport, attempt) => {
        // The lease may have been granted to the first attempt.
        sentAt = Math.min(sentAt, this.#context.leaseNow());
        return ask(transport, attempt);
      });
      return { answer, sentAt };
    });
  }

  /** Processes what the shard map says about this instance. */
  #follow(): void {
    const holding = this.#feed.holding(this.lease);
    if (holding !== null) this.#lease?.update(holding);
    if (this.#lost.length > 0) this.#revokeKept();
    this.#trials.follow();
    this.#clash.follow(this.#feed.map);
  }

  /** A cluster that was down has missed the revocations, and has given each lease a whole TTL. */
  #revokeKept(): void {
    if (this.#lease?.isAlive !== true || this.#feed.instance(this.lease) === undefined) return;
    for (const lost of this.#lost.splice(0)) {
      // A new cluster may have given the id to another lease.
      if (lost.id === this.lease || this.#feed.instance(lost.id)?.name !== this.#options.request.name) continue;
      lost.revoke('the instance has joined again').catch((error: unknown) => this.#report(error));
    }
  }

  /** Runs `call` for a key of this instance. Rejects with ERR_NOT_OWNER. */
  async #serve<T>(key: string, call: (shard: Ownership) => T | Promise<T>): Promise<T> {
    const shard = shardOfKey(key, this.#shardCount);
    if (this.#isAcquiring(shard)) await this.#awaitShard(shard, {});
    const ownership = this.#shards.get(shard);
    if (ownership?.isServing !== true) throw this.#notOwner(shard);
    return ownership.run(call);
  }

  /** Like `#serve`, but also inside a `run` for which a drain waits. */
  async #serveEntity<T>(id: string, call: (shard: Ownership) => Promise<T>, limits: RunOptions): Promise<T> {
    const shard = shardOfKey(id, this.#shardCount);
    if (this.#isAcquiring(shard)) await this.#awaitShard(shard, limits);
    const own = this.#shards.get(shard);
    if (!this.#hasWarnedOfEntities && (own === undefined || !(own.hasRequests || isWorkOn(own))))
      this.#warnOfEntity(id);
    if (own !== undefined && (own.isServing || (isCallOf(own) && own.isOwned && !own.isDistrusted)))
      return own.run(call);
    // The handler may have stored another update. The header would make its caller repeat that.
    const { code, message, details } = this.#notOwner(shard);
    throw new KvorumError(code, `${message}: ${ENTITY_REMEDY}`, { details: { ...details, entity: id } });
  }

  /** A single instance owns all ids, so without this warning only production shows the mistake. */
  #warnOfEntity(id: string): void {
    this.#hasWarnedOfEntities = true;
    const entity = `the entity ${JSON.stringify(id)} of shard space ${JSON.stringify(this.#feed.space)}`;
    warn(
      `${entity} is used outside of a request or function for its shard, which fails at all instances but its owner: ${ENTITY_REMEDY}`,
    );
  }

  async #admit(key: string, request: AdmittedRequest): Promise<boolean> {
    const shard = shardOfKey(key, this.#shardCount);
    if (this.#isAcquiring(shard)) await this.#awaitShard(shard, {});
    const ownership = this.#shards.get(shard);
    if (ownership?.isOpen !== true) return false;
    ownership.admit(request, shardsWithRequests(this.#context.root));
    return true;
  }

  #isAcquiring(shard: number): boolean {
    return this.#shards.get(shard)?.isAcquiring === true;
  }

  async #awaitShard(shard: number, { timeoutMs }: RunOptions): Promise<void> {
    const { environment, options } = this.#context.caller;
    const deadline = environment.now() + (timeoutMs ?? options.timeoutMs);
    while (this.#isAcquiring(shard) && environment.now() < deadline && this.#waiting < MAX_WAITING) {
      this.#waiting++;
      await within(environment, deadline - environment.now(), this.#shards.get(shard)!.acquired);
      this.#waiting--;
    }
  }

  #notOwner(shard: number): NotOwnerError {
    const { map, space } = this.#feed;
    const owner = map?.owners[shard]?.lease ?? null;
    const address = owner === null || owner === this.lease ? null : (this.#feed.instance(owner)?.address ?? null);
    const version = Math.max(this.#lease?.version ?? 0, map?.version ?? 0);
    return new NotOwnerError({ space, shard, version, address });
  }

  #leaseEnded(lease: InstanceLease): void {
    this.#shards.end('was lost with the lease of the instance');
    if (!this.signal.aborted && !this.#isWithdrawn) this.#joining = this.#joinAgain(lease);
  }

  /** Never rejects. */
  async #joinAgain(lost: InstanceLease): Promise<void> {
    await this.#revoke(lost);
    await this.#keepJoining(this.#options.request);
  }

  /** The cluster may have kept a lost lease, and shards with it. Never rejects. */
  async #revoke(lost: InstanceLease): Promise<void> {
    this.#lost.push(lost);
    await lost.revoke('the instance joins again').catch((error: unknown) => this.#report(error));
  }

  /** Hands over all shards, and does not join again. Never rejects. */
  async #withdraw(): Promise<void> {
    this.#isWithdrawn = true;
    await this.#joining;
    const lease = this.#lease!;
    const isLeaving = this.#beginLeaving();
    // An instance that cannot work must not go on serving requests.
    for (const shard of this.#shards.held) shard.release();
    this.#shards.drain();
    await this.#awaitLeaving(lease, isLeaving);
    await this.#revoke(lease);
  }

  /** Joins after `#withdraw`. Never rejects. */
  #return(isTrial: boolean): Promise<void> {
    if (this.signal.aborted) return Promise.resolve();
    const { request } = this.#options;
    const hasRoom = utf8(`${request.name}${request.address ?? ''}${TRIAL_VERSION}`).length <= MAX_INSTANCE_BYTES;
    this.#isWithdrawn = isTrial;
    this.#shards.resume();
    return (this.#joining = this.#keepJoining(
      isTrial && hasRoom ? { ...request, appVersion: TRIAL_VERSION } : request,
    ));
  }

  /** Never rejects. */
  async #keepJoining(request: ShardsJoinRequest): Promise<void> {
    const { caller } = this.#context;
    const backoff = this.#context.newBackoff();
    while (!this.signal.aborted) {
      try {
        // One write without a time limit: a second one could leave a lease behind that no instance
        // uses.
        await this.#join(request, { signal: this.signal, timeoutMs: Infinity });
        return;
      } catch (error) {
        this.#report(error);
        await pause(caller.environment, backoff.next(), this.signal);
      }
    }
  }

  /**
   * Reports an error to the user. An unreachable cluster is no error of the instance, which waits
   * for it.
   */
  #report(error: unknown): void {
    const isWaiting = KvorumError.is(error) && (isTransient(error) || error.code === 'ERR_SESSION_EXPIRED');
    if (this.signal.aborted || isWaiting) return;
    this.#options.onError(error, { space: this.#feed.space, step: 'join', shard: null });
  }

  /** The instance does not join again. */
  #stopJoining(reason: string): void {
    this.#closed.abort(new KvorumError('ERR_CLOSED', reason));
    this.#options.health.stop();
    this.#clash.stop();
  }

  /** Like `#stopJoining`, and begins the drain of all shards. */
  #beginDrain(reason: string): void {
    this.#stopJoining(reason);
    this.#shards.drain();
  }

  async #close(): Promise<void> {
    const { environment } = this.#context.caller;
    const lease = this.#lease;
    const isLeaving = this.#beginLeaving();
    const began = environment.now();
    this.#beginDrain('the instance was closed');
    try {
      if (this.#joining !== null) await within(environment, JOIN_GRACE_MS, this.#joining);
      await this.#awaitLeaving(lease, isLeaving);
      // If the cluster cannot be reached, the lease is revoked or expires.
      if (isLeaving && lease?.isAlive === true) await lease.revoke('the instance was closed');
      const { running } = this.#withdrawal;
      if (running !== null) await within(environment, JOIN_GRACE_MS, running);
      const hasOthers = this.#feed.map?.instances.some((other) => other.lease !== this.lease) === true;
      if (this.#forwarder !== null && hasOthers) await sleep(environment, LINGER_MS);
    } finally {
      this.#forwarder?.closeStreams(began);
      this.#forget();
    }
  }

  /**
   * Must come before the shards drain: no release may be sent without it. Returns false if the
   * lease has ended.
   */
  #beginLeaving(): boolean {
    if (this.#lease?.isAlive !== true) return false;
    this.#lease.leave(!this.#shards.isEmpty);
    return true;
  }

  /** Waits a bounded time for the drains, and for the end of the lease. */
  async #awaitLeaving(lease: InstanceLease | null, isLeaving: boolean): Promise<void> {
    const { environment } = this.#context.caller;
    await within(environment, lease?.drainTimeoutMs ?? 0, this.#shards.ended());
    if (isLeaving && lease !== null && (await lease.mayEnd)) await within(environment, lease.ttlMs, lease.ended);
  }

  #forget(): void {
    this.#trials.stop();
    this.#unsubscribe();
    this.#context.untrack(this);
  }
}
