/**
 * Registration of a service instance: kept by a lease, updated when its status changes, and
 * restored if the lease is lost.
 */
import { DEFAULT_TTL_MS } from '../../api/client-limits.ts';
import { durationMs, type Duration } from '../../base/duration-option.ts';
import { sleep, within } from '../../base/environment.ts';
import { randomId } from '../../base/random-id.ts';
import { invalidOption, KvorumError } from '../../errors.ts';
import type { TxnCompare, RawEntry, TxnRequestStep } from '../transport/api.ts';
import type { RunOptions } from '../calls/open-call.ts';
import type { ClientContext } from '../client-context.ts';
import { openLease, type Lease, type LeaseHandle } from '../locks/lease.ts';
import { runOptions } from '../calls/run-options.ts';
import type { CallOptions } from '../options.ts';
import { FETCH_CHECKER, startCheck } from './check.ts';
import type { Checker, CheckResult, HealthCheck, RunningCheck } from './check.ts';
import { encodeRecord } from './instance-encoding.ts';
import { checkName, instanceKey, instanceOf, MAX_NOTE_BYTES, recordFault, STATUSES, statusFault } from './instance.ts';
import type { InstanceRecord, InstanceStatus } from './instance.ts';
import { warnOfLoopback } from './loopback-warning.ts';
import { Withdrawals } from './withdrawals.ts';

/** Options of `services.register`. */
export interface RegisterOptions extends Omit<CallOptions, 'once'> {
  /**
   * Address for callers: HOST:PORT, or a URL. Up to 512 bytes. A loopback or wildcard address
   * causes a warning if the members of the cluster have other addresses.
   */
  readonly address: string;
  /**
   * Id of the instance. A later registration of the same id replaces this one. So a restarted
   * process does not have to wait for the old lease to expire. Default: random.
   */
  readonly instance?: string | undefined;
  /** Version of the program, up to 128 bytes. Default: none. */
  readonly version?: string | undefined;
  /** Share of the requests, relative to the other instances: 1 to 1000. Default 1. */
  readonly weight?: number | undefined;
  /** Any JSON object up to 4 KiB. Default: empty. */
  readonly metadata?: Readonly<Record<string, unknown>> | undefined;
  /**
   * Id of the node or agent in the same process, null for none. If gossip reports that node as
   * unhealthy, pickers of other nodes and agents avoid the instance. Default: the node of this
   * client (`node.client()`), otherwise none.
   */
  readonly node?: string | null | undefined;
  /**
   * Health check. Default: the instance is passing until `report` changes that, or its lease ends.
   */
  readonly check?: HealthCheck | undefined;
  /** Functions that run `http` and `tcp` checks. Default: `fetch` and node:net. */
  readonly checker?: Checker | undefined;
  /**
   * How long the instance stays registered after its process has died or was cut off: 1 s to 24 h.
   * Default '15s'.
   */
  readonly ttl?: Duration | undefined;
  /**
   * Lease (or its id) of the registration, instead of one made for it. The registration then ends
   * with the lease and is not restored.
   *
   * Several instances may share a lease. Two registrations of one id on the same lease are one
   * registration if they agree on address, version, weight, metadata and node. Closing either then
   * ends both.
   */
  readonly lease?: Lease | string | undefined;
}

/**
 * A registered instance.
 *
 * @example
 * const me = await client.services.register('payments', {
 *   address: '10.0.0.7:8080',
 *   check: { http: '/healthz' },
 * });
 * await me.drain(); // before the server stops
 * await me.close();
 */
export interface Registration extends AsyncDisposable {
  /** Name of the service. */
  readonly name: string;
  readonly instance: string;
  /** Id of the lease. It changes when a lost registration was restored. */
  readonly lease: string;
  /**
   * The worse of the reported status and the result of the health check. Critical while an instance
   * of this client, with this address, has withdrawn from the shard space of this name.
   */
  readonly status: InstanceStatus;
  /**
   * Aborts when the registration was closed or has ended for good: another process registered its
   * id, or an operator removed it. The client notices either within `ttl`. Its `reason` is the
   * error that `guard` throws.
   */
  readonly signal: AbortSignal;
  /** Throws ERR_REGISTRATION_LOST if `signal` is aborted. */
  guard(): void;
  /**
   * Reports the status of the instance. With a health check, the worse of the two counts. Resolves
   * when the status is stored. After an error, the client retries until it is stored, except after
   * ERR_REGISTRATION_LOST.
   */
  report(status: InstanceStatus, note?: string): Promise<void>;
  /**
   * Takes the instance out of all pickers, so that its server can stop without failing a request.
   * Reports `warning` with the note `draining`, unless the instance is `critical`. Then waits for
   * `delay`, in which the pickers learn of that. Default '1s'. Waits at most 2 s longer for a
   * cluster that does not answer.
   */
  drain(delay?: Duration): Promise<void>;
  /**
   * Removes the instance from the registry. With a lease made for it, revokes the lease, and
   * retries until the cluster answers or the lease must have expired. With a lease of yours,
   * removes the instance only, within the timeout of a call. If that rejects, the instance stays
   * until the lease ends. May be repeated.
   */
  close(): Promise<void>;
}

/**
 * Number of earlier leases to remember. A late write may have restored the instance under one of
 * them.
 */
const MAX_LEASES = 8;
const MAX_TURNS = 5;
/** Time for which `drain` waits for its write: longer than a change of the leader. */
const DRAIN_WRITE_MS = 2000;

export class RegistrationHandle implements Registration {
  readonly name: string;
  readonly instance: string;
  readonly #context: ClientContext;
  readonly #withdrawals: Withdrawals;
  readonly #key: string;
  readonly #record: Omit<InstanceRecord, keyof CheckResult>;
  readonly #ttlMs: number;
  /** Lease given by the user; null: the client makes one. */
  readonly #given: Lease | string | null;
  readonly #check: RunningCheck;
  readonly #controller = new AbortController();
  /** Makes `client.close()` remove the instance at once, and not after the drain of shards. */
  readonly #firstToClose = {
    close: (): Promise<void> => {
      const closing = this.close();
      // The client waits for the result later, within its time limit.
      closing.catch(() => undefined);
      this.#context.track({ close: () => closing });
      return Promise.resolve();
    },
  };
  #own: LeaseHandle | null = null;
  #leases: string[] = [];
  #reported: CheckResult = { status: 'passing', note: null };
  #checked: CheckResult = { status: 'passing', note: null };
  /** Stored record under the current lease; null if there is none, or unknown. */
  #written: string | null = null;
  #hasStarted = false;
  #ended: KvorumError | null = null;
  /** True if the client should check whether the instance is still registered. */
  #isCheckDue = false;
  #cancelCheck: () => void = () => undefined;
  #busy = false;
  #writing: Promise<void> = Promise.resolve();
  /** Settles when all changes are stored; null if no report waits for that. */
  #waiters: PromiseWithResolvers<void> | null = null;
  #closed = false;
  #closing: Promise<void> | null = null;

  constructor(context: ClientContext, name: string, options: RegisterOptions) {
    const {
      address,
      version = null,
      weight = 1,
      metadata = {},
      node = context.host?.id ?? null,
      check,
      checker = FETCH_CHECKER,
      lease = null,
    } = options;
    const { environment } = context.caller;
    checkName('name', name);
    const { instance = randomId(environment) } = options;
    checkName('instance', instance);
    this.name = name;
    this.instance = instance;
    this.#context = context;
    this.#withdrawals = new Withdrawals(context);
    this.#key = instanceKey(name, instance);
    const since = environment.wallNow?.();
    this.#record = { address, version, weight, metadata, node, since: since && Math.floor(since) };
    this.#ttlMs = durationMs('ttl', options.ttl ?? DEFAULT_TTL_MS);
    this.#given = lease;
    const fault = recordFault({ ...this.#record, ...this.#reported });
    if (fault !== null) throw invalidOption(...fault);
    this.#check = startCheck(environment, check, address, checker, (finding) => {
      this.#checked = { ...finding, note: finding.note === null ? null : clipNote(finding.note) };
      this.#changed();
    });
  }

  /**
   * Registers the instance, and replaces an earlier registration of its id. Rejects as every write,
   * and then removes what was registered.
   */
  async begin(options: RegisterOptions): Promise<void> {
    this.#context.track(this);
    this.#withdrawals.subscribe(() => this.#changed(), this.signal);
    try {
      const run = runOptions(options);
      const lease = await this.#leaseId(options);
      const wanted = this.#wanted;
      await this.#context.caller.run('write', run, (transport, attempt) =>
        transport.put({ key: this.#key, value: wanted, contentType: CONTENT_TYPE, lease }, attempt),
      );
      this.guard();
      this.#setWritten(wanted);
      this.#hasStarted = true;
      this.#context.trackWorker(this.#firstToClose);
      this.#scheduleCheck();
      this.#changed();
      void warnOfLoopback(this.#context, this.name, this.#record.address);
    } catch (error) {
      // A lease that cannot be revoked expires.
      this.close().catch(() => undefined);
      throw error;
    }
  }

  get lease(): string {
    return this.#leases.at(-1) ?? '';
  }

  get status(): InstanceStatus {
    return this.#worse.status;
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  guard(): void {
    if (this.#ended !== null) throw this.#ended;
  }

  // oxlint-disable-next-line typescript/require-await -- what it throws is a rejection
  async report(status: InstanceStatus, note?: string): Promise<void> {
    this.guard();
    const fault = statusFault(status, note ?? null);
    if (fault !== null) throw invalidOption(...fault);
    this.#reported = { status, note: note ?? null };
    this.#check.reported();
    if (this.#written === this.#wanted && !this.#busy) return;
    this.#waiters ??= Promise.withResolvers<void>();
    const { promise } = this.#waiters;
    this.#changed();
    return promise;
  }

  async drain(delay: Duration = '1s'): Promise<void> {
    const delayMs = durationMs('delay', delay);
    const { environment } = this.#context.caller;
    const { status, note } =
      this.status === 'critical' ? this.#worse : ({ status: 'warning', note: 'draining' } as const);
    // After an error the write is repeated, and an instance that is not registered gets no request.
    await within(environment, DRAIN_WRITE_MS, this.report(status, note ?? undefined));
    await sleep(environment, delayMs);
  }

  close(): Promise<void> {
    return (this.#closing ??= this.#close());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  get #worse(): CheckResult {
    const withdrawal = this.#withdrawals.reasonOf(this.name, this.#record.address);
    if (withdrawal !== null) return { status: 'critical', note: clipNote(`withdrawn: ${withdrawal}`) };
    const rank = ({ status }: CheckResult): number => STATUSES.indexOf(status);
    return rank(this.#checked) > rank(this.#reported) ? this.#checked : this.#reported;
  }

  get #wanted(): string {
    return encodeRecord({ ...this.#record, ...this.#worse });
  }

  /**
   * Schedules the next check whether the instance is still registered: nothing notifies the client
   * if another process takes the id.
   */
  #scheduleCheck(): void {
    const { environment } = this.#context.caller;
    const delayMs = this.#ttlMs * (0.9 + 0.1 * environment.random());
    const look = (): void => {
      this.#isCheckDue = true;
      this.#changed();
      this.#scheduleCheck();
    };
    this.#cancelCheck = environment.after(delayMs, look, true);
  }

  #changed(): void {
    if (!this.#hasStarted || this.#ended !== null || this.#busy) return;
    this.#busy = true;
    this.#writing = this.#write();
  }

  /**
   * Writes until the stored record is up to date. One write at a time: several changes in the
   * meantime become one.
   */
  async #write(): Promise<void> {
    const { caller } = this.#context;
    const backoff = this.#context.newBackoff();
    try {
      while (this.#ended === null) {
        const wanted = this.#wanted;
        const there = wanted === this.#written && !this.#leaseLost;
        if (there && !this.#isCheckDue) {
          this.#waiters?.resolve();
          this.#waiters = null;
          return;
        }
        try {
          if (there) await this.#checkRegistered();
          else if (this.#written === null || this.#leaseLost) await this.#putBack(wanted);
          else await this.#update(wanted);
        } catch (error) {
          this.#fail(error as Error);
          await caller.pause(backoff.next(), this.signal);
        }
      }
    } catch {
      // The pause was ended by the end of the registration, or of the client, which ends the
      // registration, too.
    } finally {
      this.#busy = false;
    }
  }

  #setWritten(what: string): void {
    this.#written = what;
    // The registration may have ended during the write.
    if (this.#ended === null) this.#context.announce(this.name, this.instance, what);
  }

  async #update(wanted: string): Promise<void> {
    if (await this.#whileOwn(this.#put(wanted, this.lease))) this.#setWritten(wanted);
    else await this.#checkRegistered();
  }

  /**
   * Checks whether the instance is still registered. Another process may have taken its id, an
   * operator may have removed it, or its lease may have ended.
   */
  async #checkRegistered(): Promise<void> {
    const { lease } = this;
    const current = await this.#current();
    const holds = this.#isOwn(current) || !(await this.#isLeaseKept(lease));
    // Only now is the check complete: after an error, it is repeated.
    this.#isCheckDue = false;
    if (holds) return;
    this.#end(this.#lostError(current === null ? 'it was deregistered' : 'its id was registered by another process'));
  }

  /**
   * Returns whether the cluster still has the lease. If not, nobody removed the instance on
   * purpose. The client then restores it under a new lease, or ends the registration if the lease
   * was given by the user.
   */
  async #isLeaseKept(lease: string): Promise<boolean> {
    try {
      await this.#context.caller.run('idempotent', { signal: this.signal }, (transport, attempt) =>
        transport.call('leases', 'renew', [lease], attempt),
      );
      return true;
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_LEASE_NOT_FOUND')) throw error;
      const own = this.#own;
      this.#own = null;
      this.#written = null;
      if (own === null) this.#end(this.#lostError('its lease has ended'));
      else await own.close();
      return false;
    }
  }

  /**
   * Registers the instance again after its lease was lost, unless another process has taken its id.
   */
  async #putBack(wanted: string): Promise<void> {
    if (this.#given !== null) {
      this.#end(this.#lostError('its lease has ended'));
      return;
    }
    this.#written = null;
    for (let turn = 1; turn <= MAX_TURNS; turn++) {
      const lease = await this.#leaseId({ signal: this.signal });
      const current = await this.#current();
      if (current !== null && !this.#leases.includes(current.lease ?? '')) {
        this.#end(this.#lostError('its id was registered by another process'));
        return;
      }
      try {
        if (!(await this.#txn(this.#unchanged(current), this.#put(wanted, lease)))) continue;
      } catch (error) {
        // The new lease has ended already: tries another one.
        if (!KvorumError.is(error, 'ERR_LEASE_NOT_FOUND') || (await this.#isLeaseKept(lease))) throw error;
        continue;
      }
      this.#setWritten(wanted);
      return;
    }
    throw this.#contended();
  }

  async #current(run: RunOptions = { signal: this.signal }): Promise<RawEntry | null> {
    const { entry } = await this.#context.caller.run('read', run, (transport, attempt) =>
      transport.get({ key: this.#key }, attempt),
    );
    return entry;
  }

  /**
   * Returns whether `entry` belongs to this registration. On a lease given by the user, another
   * registration of the same id may exist, with a different record.
   */
  #isOwn(entry: RawEntry | null): boolean {
    if (entry === null || entry.lease !== this.lease) return false;
    if (this.#given === null) return true;
    const instance = instanceOf({ ...entry, key: this.#key });
    const fixed = { status: 'passing', note: null, since: undefined } as const;
    return instance !== null && encodeRecord({ ...instance, ...fixed }) === encodeRecord({ ...this.#record, ...fixed });
  }

  /**
   * Applies `step` only if the entry still belongs to this registration. Returns false if it does
   * not, or changes at the same time.
   */
  async #whileOwn(step: TxnRequestStep, run?: RunOptions): Promise<boolean> {
    if (this.#given === null) {
      return this.#txn({ target: 'lease', key: this.#key, operator: '=', value: this.lease }, step, run);
    }
    const current = await this.#current(run);
    return this.#isOwn(current) && this.#txn(this.#unchanged(current), step, run);
  }

  #unchanged(entry: RawEntry | null): TxnCompare {
    return { target: 'modRevision', key: this.#key, operator: '=', value: entry?.modRevision ?? 0 };
  }

  /** Returns the id of the lease for the registration, and grants one if necessary. */
  async #leaseId(options: Pick<RegisterOptions, 'timeout' | 'signal'>): Promise<string> {
    const given = this.#given;
    if (typeof given === 'object' && given !== null) this.#watchLease(given);
    if (given !== null) {
      const id = typeof given === 'object' ? given.id : given;
      this.#leases = [id];
      return id;
    }
    if (this.#own !== null && !this.#own.signal.aborted) return this.#own.id;
    const { timeout, signal } = options;
    const lease = await openLease(this.#context, {
      ttl: this.#ttlMs,
      owner: { service: this.name, instance: this.instance },
      timeout,
      signal,
    });
    this.#own = lease;
    this.#leases = [...this.#leases, lease.id].slice(-MAX_LEASES);
    this.#watchLease(lease);
    return lease.id;
  }

  #watchLease(lease: Lease): void {
    lease.signal.addEventListener('abort', () => this.#changed(), { once: true, signal: this.signal });
  }

  /**
   * True if the lease is lost. `aborted` reads the clock itself, since a stalled event loop delays
   * timers.
   */
  get #leaseLost(): boolean {
    if (typeof this.#given === 'string') return false;
    return (this.#given ?? this.#own)?.signal.aborted ?? true;
  }

  #put(value: string, lease: string): TxnRequestStep {
    return { put: { key: this.#key, value, contentType: CONTENT_TYPE, lease } };
  }

  async #txn(guard: TxnCompare, step: TxnRequestStep, run: RunOptions = { signal: this.signal }): Promise<boolean> {
    const request = { if: [guard], then: [step], else: [] };
    // The session numbers the write, so a delayed retry does not overwrite a later report.
    const { succeeded } = await this.#context.caller.run('write', run, (transport, attempt) =>
      transport.txn(request, attempt),
    );
    return succeeded;
  }

  get #what(): string {
    return `instance ${JSON.stringify(this.instance)} of service ${JSON.stringify(this.name)}`;
  }

  #lostError(reason: string): KvorumError {
    return new KvorumError('ERR_REGISTRATION_LOST', `${this.#what} is no longer registered: ${reason}`);
  }

  #fail(error: Error): void {
    this.#waiters?.promise.catch(() => undefined);
    this.#waiters?.reject(error);
    this.#waiters = null;
  }

  #end(error: KvorumError): void {
    if (this.#ended !== null) return;
    this.#ended = error;
    this.#context.announce(this.name, this.instance, null);
    this.#context.untrack(this.#firstToClose);
    this.#check.stop();
    this.#cancelCheck();
    this.#fail(error);
    this.#controller.abort(error);
    if (this.#closed) return;
    this.#context.untrack(this);
    // The lease holds nothing any more. If it cannot be revoked, it expires.
    this.#own?.close().catch(() => undefined);
  }

  async #close(): Promise<void> {
    const there = this.#ended === null;
    this.#closed = true;
    this.#end(this.#lostError('it was closed'));
    try {
      await this.#writing;
      if (this.#own !== null) await this.#own.close();
      else if (there && this.#given !== null) await this.#deregister();
    } finally {
      this.#context.untrack(this);
    }
  }

  #contended(): KvorumError {
    return new KvorumError('ERR_CAS_FAILED', `${this.#what} keeps being changed by other processes`);
  }

  async #deregister(): Promise<void> {
    const internal = { internal: true };
    for (let turn = 1; turn <= MAX_TURNS; turn++) {
      if (await this.#whileOwn({ delete: { key: this.#key } }, internal)) return;
      if (!this.#isOwn(await this.#current(internal))) return;
    }
    throw this.#contended();
  }
}

const CONTENT_TYPE = 'application/json';

/** Shortens a note to its maximum size. */
export function clipNote(note: string): string {
  const written = note.toWellFormed();
  const { read } = new TextEncoder().encodeInto(written, new Uint8Array(MAX_NOTE_BYTES));
  return written.slice(0, read);
}
