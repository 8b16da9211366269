/** Translates the requests and answers of a scoped client. */
import { regularSpec } from '../api/regular-calls.ts';
import { utf8 } from '../base/utf8.ts';
import { invalid, invalidOption, KvorumError } from '../errors.ts';
import type {
  Attempt,
  ByteKey,
  ClientTransport,
  TxnCompare,
  Key,
  KeySpan,
  LeaseInfo,
  ListRequest,
  RawEntry,
  RawKeyEntry,
  Stream,
  TxnAnswerStep,
  TxnRequestStep,
} from './transport/api.ts';
import { base64url, byteKeyOf, byteKeyOfText, checkedBound, checkedKey } from './bytes.ts';
import type { CallName } from './transport/forwarding-transport.ts';
import { escapeSegment, SERVICES_END, SERVICES_PREFIX } from './services/instance.ts';

interface Bounds {
  readonly prefix?: Key | undefined;
  readonly start?: Key | undefined;
  readonly end?: Key | undefined;
}

/** Translates names and keys between the inside of a scope and the cluster. */
class Scope {
  readonly prefix: string;
  /** Prefix of the keys of services, in which the scope is a part of the service name. */
  readonly #services: string;
  readonly #bytePrefix: ByteKey;
  readonly #byteServices: ByteKey;
  /** First part of every cursor, by which a cursor of another scope is refused. */
  readonly #cursorPrefix: string;

  constructor(prefix: string) {
    const bytes = utf8(prefix);
    this.prefix = prefix;
    this.#services = SERVICES_PREFIX + escapeSegment(prefix);
    this.#bytePrefix = byteKeyOf(bytes);
    this.#byteServices = byteKeyOfText(this.#services);
    this.#cursorPrefix = `${base64url(bytes)}.`;
  }

  name(inner: string): string {
    if (typeof inner !== 'string' || inner === '') {
      throw invalidOption('name', 'must be a non-empty string');
    }
    return this.prefix + inner;
  }

  /** Returns null for a name outside of the scope. */
  innerName(name: string): string | null {
    return name.startsWith(this.prefix) ? name.slice(this.prefix.length) : null;
  }

  /** Returns the same object with the name that it has inside the scope. */
  named<T extends { readonly name: string }>(answer: T): T {
    return { ...answer, name: this.innerName(answer.name) ?? answer.name };
  }

  inSpace<T extends { readonly space: string }>(answer: T): T {
    return { ...answer, space: this.innerName(answer.space) ?? answer.space };
  }

  key(inner: Key): Key {
    return this.#bound(checkedKey(inner), isOfService(inner));
  }

  span(span: KeySpan): KeySpan {
    if ('prefix' in span) return { prefix: this.#bound(span.prefix, isOfService(span.prefix)) };
    const { start, end } = this.bounds({ start: span.start, end: span.end ?? undefined });
    return { start: start!, end: end! };
  }

  /** Limits any range to the scope. */
  bounds({ prefix, start, end }: Bounds): Bounds {
    if (start === undefined && end === undefined) {
      return { prefix: prefix === undefined ? this.prefix : this.#bound(prefix, isOfService(prefix)) };
    }
    const toEnd = end === SERVICES_END;
    const ofServices = start !== undefined && isOfService(start) && end !== undefined && (toEnd || isOfService(end));
    return {
      // A node refuses a prefix together with bounds, as it does without a scope.
      ...(prefix !== undefined && { prefix: this.#bound(prefix, false) }),
      start: this.#bound(start ?? '', ofServices),
      end: end === undefined || (ofServices && toEnd) ? this.#end(ofServices) : this.#bound(end, ofServices),
    };
  }

  #bound(inner: Key, ofServices: boolean): Key {
    const outer = ofServices ? this.#services : this.prefix;
    const from = ofServices ? SERVICES_PREFIX.length : 0;
    if (typeof inner === 'string') return outer + inner.slice(from);
    return Uint8Array.from([...utf8(outer), ...inner.subarray(from)]);
  }

  /**
   * Returns the first key after the scope. The last byte of UTF-8 text is never 255, so it can be
   * incremented.
   */
  #end(ofServices: boolean): Uint8Array {
    const end = utf8(ofServices ? this.#services : this.prefix);
    end[end.length - 1]!++;
    return end;
  }

  /** Returns null for a key outside of the scope. */
  innerKey(key: ByteKey): ByteKey | null {
    if (key.startsWith(this.#bytePrefix)) return key.slice(this.#bytePrefix.length);
    return key.startsWith(this.#byteServices) ? SERVICES_PREFIX + key.slice(this.#byteServices.length) : null;
  }

  entry = <E extends RawKeyEntry>(entry: E): E => {
    const key = this.innerKey(entry.key);
    if (key === null) throw new KvorumError('ERR_INTERNAL', 'a node returned a key outside of the scope');
    return { ...entry, key };
  };

  /**
   * Translates the previous entry of an answer, which may be absent (undefined) or missing (null).
   */
  prev<A extends { readonly prev?: RawEntry | null }>(answer: A): A {
    return answer.prev ? { ...answer, prev: this.entry(answer.prev) } : answer;
  }

  /** Translates the range and the cursor of a list. The range keeps the cursor in the scope. */
  page(bounds: Bounds, inner: string | undefined): Bounds & Pick<ListRequest, 'cursor'> {
    if (inner === undefined) return { ...this.bounds(bounds), cursor: inner };
    if (!inner.startsWith(this.#cursorPrefix)) {
      throw invalid('the cursor was not returned by a list of this scope');
    }
    return { ...this.bounds(bounds), cursor: inner.slice(this.#cursorPrefix.length) };
  }

  innerCursor(cursor: string | null): string | null {
    return cursor === null ? null : this.#cursorPrefix + cursor;
  }

  lease(lease: LeaseInfo): LeaseInfo {
    const isInside = (name: string | null): name is string => name !== null;
    return {
      ...lease,
      keys: lease.keys.map((key) => this.innerKey(key)).filter(isInside),
      locks: lease.locks.map((name) => this.innerName(name)).filter(isInside),
    };
  }

  compare = (compare: TxnCompare): TxnCompare => {
    if (compare.target === 'token') return { ...compare, lock: this.name(compare.lock) };
    if (compare.target === 'shard') return { ...compare, space: this.name(compare.space) };
    if (compare.target === 'range') return { ...compare, ...this.span(compare) };
    return { ...compare, key: this.key(compare.key) };
  };

  step = (step: TxnRequestStep): TxnRequestStep => {
    if ('put' in step) return { put: { ...step.put, key: this.key(step.put.key) } };
    if ('add' in step) return { add: { ...step.add, key: this.key(step.add.key) } };
    if ('get' in step) return { get: { key: this.key(step.get.key) } };
    if ('range' in step) return { range: { ...step.range, ...this.span(step.range) } };
    const { delete: deleted } = step;
    return { delete: 'key' in deleted ? { ...deleted, key: this.key(deleted.key) } : this.span(deleted) };
  };

  answerStep = (step: TxnAnswerStep): TxnAnswerStep => {
    if ('put' in step) return { put: this.prev(step.put) };
    if ('delete' in step) return { delete: this.prev(step.delete) };
    if ('get' in step) return { get: step.get === null ? null : this.entry(step.get) };
    return { range: { ...step.range, entries: step.range.entries.map(this.entry) } };
  };

  /**
   * Translates the answer of a conditional write, and the current entry in the error of a failed
   * condition.
   */
  async conditional<A extends { readonly prev?: RawEntry | null }>(write: Promise<A>): Promise<A> {
    try {
      return this.prev(await write);
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_CAS_FAILED') || !error.details['current']) throw error;
      const { message, outcome, details } = error;
      const current = this.entry(details['current'] as RawEntry);
      throw new KvorumError('ERR_CAS_FAILED', message, { outcome, cause: error, details: { ...details, current } });
    }
  }
}

/** Returns the range that a range inside of a scope has in the cluster. */
export function outerSpan(scopePrefix: string, span: KeySpan): KeySpan {
  return new Scope(scopePrefix).span(span);
}

function isOfService(key: Key): boolean {
  return (typeof key === 'string' ? key : byteKeyOf(checkedBound(key).subarray(0, SERVICES_PREFIX.length))).startsWith(
    SERVICES_PREFIX,
  );
}

async function mapped<T>(opening: Promise<Stream<T>>, map: (value: T) => T): Promise<Stream<T>> {
  const stream = await opening;
  return {
    next: async () => {
      const value = await stream.next();
      return value === null ? null : map(value);
    },
    close: () => stream.close(),
  };
}

type Call<R, A> = (request: R, attempt: Attempt) => Promise<A>;

/** Calls whose request has the fields of `F`. */
type CallsWith<F> = {
  [K in CallName]: Parameters<ClientTransport[K]>[0] extends F ? K : never;
}[CallName];

/**
 * Wraps a transport in a scope. The methods are asynchronous, so that an invalid name is a
 * rejection.
 */
export function scopedTransport(to: ClientTransport, scopePrefix: string): ClientTransport {
  const scope = new Scope(scopePrefix);
  const inSpace = <R extends { readonly space: string }>(request: R): R => ({
    ...request,
    space: scope.name(request.space),
  });
  const bySpace = <M extends CallsWith<{ readonly space: string }>>(method: M): ClientTransport[M] =>
    (async (request: never, attempt: Attempt) =>
      (to[method] as Call<never, unknown>)(inSpace(request), attempt)) as never;
  return {
    endpoint: to.endpoint,
    get servedBy() {
      return to.servedBy;
    },
    call: async (group, method, args, attempt) => {
      const { takes, returns } = regularSpec(group, method);
      const scoped = [...args].map((argument, at) =>
        takes[at] === 'name' ? scope.name(argument as string) : argument,
      );
      const answer = await to.call(group, method, scoped as never, attempt);
      return 'name' in returns ? scope.named(answer as typeof answer & { readonly name: string }) : answer;
    },
    put: async (request, attempt) => scope.conditional(to.put({ ...request, key: scope.key(request.key) }, attempt)),
    get: async (request, attempt) => {
      const { entry, author } = await to.get({ ...request, key: scope.key(request.key) }, attempt);
      return { entry: entry === null ? null : scope.entry(entry), author };
    },
    delete: async (request, attempt) =>
      scope.conditional(to.delete({ ...request, key: scope.key(request.key) }, attempt)),
    deleteRange: async (span, attempt) => to.deleteRange(scope.span(span), attempt),
    list: async ({ prefix, start, end, cursor, ...request }, attempt) => {
      const answer = await to.list({ ...request, ...scope.page({ prefix, start, end }, cursor) }, attempt);
      return {
        ...answer,
        entries: answer.entries.map(scope.entry),
        nextCursor: scope.innerCursor(answer.nextCursor),
      };
    },
    txn: async (request, attempt) => {
      const steps = { then: request.then.map(scope.step), else: request.else.map(scope.step) };
      const answer = await to.txn({ if: request.if.map(scope.compare), ...steps }, attempt);
      return { ...answer, responses: answer.responses.map(scope.answerStep) };
    },
    watch: async (request, attempt) => {
      const { span } = request;
      const scoped = 'key' in span ? { key: scope.key(span.key) } : scope.span(span);
      return mapped(to.watch({ ...request, span: scoped }, attempt), (batch) => ({
        ...batch,
        events: batch.events.map((event) => scope.prev({ ...event, entry: scope.entry(event.entry) })),
      }));
    },

    compact: to.compact.bind(to),
    cluster: to.cluster.bind(to),
    members: to.members.bind(to),
    membersWatch: to.membersWatch.bind(to),
    upgrade: to.upgrade.bind(to),
    close: () => to.close(),

    leaseGet: async (id, attempt) => scope.lease(await to.leaseGet(id, attempt)),
    leaseList: async (after, attempt) => (await to.leaseList(after, attempt)).map((lease) => scope.lease(lease)),

    lockList: async ({ prefix, after }, attempt) => {
      const request = { prefix: scope.prefix + prefix, after: after === null ? null : scope.prefix + after };
      return (await to.lockList(request, attempt)).map((lock) => scope.named(lock));
    },

    electionObserve: async ({ name, idleMs }, attempt) =>
      mapped(to.electionObserve({ name: scope.name(name), idleMs }, attempt), (info) => scope.named(info)),

    shardsCreate: bySpace('shardsCreate'),
    shardsConfigure: bySpace('shardsConfigure'),
    shardsDelete: async (space, attempt) => to.shardsDelete(scope.name(space), attempt),
    shardsList: async (attempt) =>
      (await to.shardsList(attempt))
        .filter(({ space }) => scope.innerName(space) !== null)
        .map((space) => scope.inSpace(space)),
    shardsGet: async (space, attempt) => scope.inSpace(await to.shardsGet(scope.name(space), attempt)),
    shardsWatch: async (request, attempt) =>
      mapped(to.shardsWatch(inSpace(request), attempt), (update) => scope.inSpace(update)),
    shardsJoin: bySpace('shardsJoin'),
    shardsSync: bySpace('shardsSync'),
    shardsLeave: bySpace('shardsLeave'),
    shardsMove: bySpace('shardsMove'),
  };
}
