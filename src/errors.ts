/**
 * Table of all errors that Kvorum reports to users. The HTTP API, the CLI, the embedded node, the
 * client and the docs use the same codes. This file imports nothing, so every module may import it.
 */

/**
 * Effect of the command when the error was reported.
 *
 * - `none`: it was neither appended to a log nor forwarded; it will never take effect.
 * - `unknown`: it may take effect, now or later.
 */
export type Outcome = 'none' | 'unknown';

interface ErrorRow {
  readonly status: number;
  readonly title: string;
  readonly retryable: boolean;
}

/**
 * One row for each code: HTTP status, title, and whether the same request may succeed if it is sent
 * again. docs/api/errors.md has the cause and the remedy of each code.
 */
export const ERRORS = {
  /**
   * An option, header or body is unknown, given twice, or does not parse; or the bytes are no HTTP.
   * Remedy: Correct the request. `detail` and `option`, `field` or `header` say what is wrong.
   */
  ERR_INVALID_ARGUMENT: { status: 400, title: 'Invalid argument', retryable: false },
  /**
   * The key is missing, empty or not percent-encoded UTF-8, or a proxy would change it (`.`, `..`,
   * `//`, a leading `/`); or a write names the key of the access policy or of the cell record.
   * Remedy: Encode the key, or send it with `?keyEncoding=base64url`.
   */
  ERR_BAD_KEY: { status: 400, title: 'Malformed key', retryable: false },
  /**
   * A read names a revision that the store has not reached. Remedy: Use a revision from an earlier
   * answer.
   */
  ERR_FUTURE_REVISION: { status: 400, title: 'Revision is in the future', retryable: false },
  /**
   * The bearer token is missing, wrong or expired. Remedy: Send `Authorization: Bearer` with an
   * access token, or with the node's HTTP token: docs/operate/credentials.md.
   */
  ERR_UNAUTHENTICATED: { status: 401, title: 'Missing or wrong bearer token', retryable: false },
  /**
   * The access policy does not allow the call, or its token was revoked; or the request comes from
   * a web page of another origin, or uses a host name that the node does not know; or a cluster
   * without a secret was asked for a join token. Remedy: The message names the line to add to the
   * policy, or the option that allows the call.
   */
  ERR_FORBIDDEN: { status: 403, title: 'Forbidden', retryable: false },
  /**
   * The key does not exist, or did not exist at that revision. Remedy: This is often no error.
   * Check the spelling: case counts.
   */
  ERR_KEY_NOT_FOUND: { status: 404, title: 'Key not found', retryable: false },
  /**
   * The path, member, instance or shard space does not exist; or the DHT has no such record.
   * Remedy: `/docs` lists the paths, and `/v1/cluster` the members. For the DHT, `search` reports
   * the search.
   */
  ERR_NOT_FOUND: { status: 404, title: 'Not found', retryable: false },
  /**
   * The path takes other methods. Remedy: Use one of those in the header `Allow`, or the field
   * `allow`.
   */
  ERR_METHOD_NOT_ALLOWED: { status: 405, title: 'Method not allowed', retryable: false },
  /**
   * The request did not arrive in time: 10 s for its headers, 30 s with its body. Remedy: Check the
   * network, or send less.
   */
  ERR_REQUEST_TIMEOUT: { status: 408, title: 'The request did not arrive in time', retryable: true },
  /**
   * Another client holds the lock, and the wait is over. `holder` names that client. Remedy: Wait
   * longer, or try again later.
   */
  ERR_LOCK_HELD: { status: 409, title: 'Lock is held', retryable: true },
  /**
   * A member has the name or the peer id of the new one. Remedy: Choose another name, or replace
   * that member (`replaces`, `--replace`).
   */
  ERR_MEMBER_EXISTS: { status: 409, title: 'Name or identity belongs to a member', retryable: false },
  /**
   * Another membership change did not finish in time, so this one was not begun. Remedy: Try again.
   * If it lasts, a majority of the old or of the new voters is unreachable: see `kvorum member
   * list`.
   */
  ERR_MEMBERSHIP_BUSY: { status: 409, title: 'Another membership change is in progress', retryable: true },
  /**
   * The learner did not catch up with the log within the timeout, and was not made a voter.
   * Remedy: Check that it runs and is connected (`kvorum member list`), then try again with a
   * longer `timeout`.
   */
  ERR_NOT_CAUGHT_UP: { status: 409, title: 'The learner has not caught up', retryable: true },
  /**
   * The call is new in this version, and the cluster has not finished its upgrade; or the upgrade
   * cannot be finished, because a member is not upgraded or cannot be reached. Remedy: Upgrade all
   * members, then run `kvorum upgrade --finish`.
   */
  ERR_FEATURE_LEVEL: { status: 409, title: 'The cluster has not finished its upgrade', retryable: false },
  /** The change would leave no voter. Remedy: Promote or add another voter first. */
  ERR_LAST_VOTER: { status: 409, title: 'The cluster needs at least one voter', retryable: false },
  /**
   * Too few of the voters that would remain answer the leader and are healthy, so the change would
   * cost the majority. Nothing was changed. Remedy: `unreachable` names the other voters. Start
   * them, or remove or replace them first: docs/operate/members.md.
   */
  ERR_VOTERS_UNREACHABLE: { status: 409, title: 'The change would cost the majority', retryable: true },
  /**
   * The run of a flow has finished, and takes no more messages or requests of an operator. Remedy:
   * Send the message earlier, or start a new run. A failed run can be restarted:
   * docs/workflows/stuck-runs.md.
   */
  ERR_RUN_FINISHED: { status: 409, title: 'The run has finished', retryable: false },
  /**
   * A run is held or stuck, for example because it no longer fits its code, or because an undo
   * keeps failing. The message gives the reason. Remedy: Look that reason up in
   * docs/workflows/stuck-runs.md.
   */
  ERR_RUN_STUCK: { status: 409, title: 'The run cannot continue without help', retryable: false },
  /**
   * Another instance owns the shard of this key. The header `Kvorum-Owner` names it, with the space
   * version. Remedy: Call that instance. `route()` does so by itself. Outside of a request, change
   * the key of an entity with `transact()` or `update()`.
   */
  ERR_NOT_OWNER: { status: 409, title: 'Another instance owns the shard', retryable: true },
  /**
   * The shard space cannot be deleted, because it has instances. Remedy: Stop its instances first.
   * `kvorum shards list NAME` shows them.
   */
  ERR_SHARDS_IN_USE: { status: 409, title: 'The shard space has instances', retryable: false },
  /**
   * The cluster has reached its limit of shard spaces, shards or instances. Remedy: Delete unused
   * spaces. See docs/reference/limits.md#shards.
   */
  ERR_SHARD_LIMIT: { status: 409, title: 'Too many shard spaces, shards or instances', retryable: false },
  /**
   * This identity was removed from the cluster, and can never return. Remedy: Give the node an
   * empty data directory. It then joins as a new member.
   */
  ERR_MEMBER_REMOVED: { status: 410, title: 'This member was removed', retryable: false },
  /**
   * A read or a watch names a revision that is no longer kept. Remedy: Read at `compactRevision` or
   * later. For a watch, list the keys first, and watch from the revision after the list. Begin a
   * list again without its cursor.
   */
  ERR_COMPACTED: { status: 410, title: 'Revision was compacted', retryable: false },
  /**
   * Another client has the lock, or it was broken. Remedy: Stop the work that the lock protects,
   * and acquire it again.
   */
  ERR_LOCK_LOST: { status: 410, title: 'Lock was lost', retryable: false },
  /**
   * This process no longer owns the shard. Remedy: Stop the work on the shard. The next owner
   * continues it.
   */
  ERR_SHARD_LOST: { status: 410, title: 'Ownership of the shard was lost', retryable: false },
  /**
   * The instance was deregistered, or another process has registered its id. Remedy: Register it
   * again. If two processes share an id, give each its own.
   */
  ERR_REGISTRATION_LOST: { status: 410, title: 'Registration of the instance was lost', retryable: false },
  /** The lease has expired, was revoked, or never existed. Remedy: Grant a new lease. */
  ERR_LEASE_NOT_FOUND: { status: 410, title: 'Lease not found', retryable: false },
  /**
   * The session of an exactly-once write has expired, so it is unknown whether the write took
   * effect. Remedy: Look whether it did, then continue with a new session.
   */
  ERR_SESSION_EXPIRED: { status: 410, title: 'Session expired', retryable: false },
  /**
   * The condition of the call failed; or the state of a run does not allow the request of an
   * operator. Remedy: `current` is the present entry or null. Decide anew, and use its
   * `modRevision`.
   */
  ERR_CAS_FAILED: { status: 412, title: 'Condition failed', retryable: false },
  /**
   * A key, value or body exceeds its limit, which `limit` gives in bytes. For headers, the status
   * is 431. Remedy: Send less, and split large values.
   */
  ERR_TOO_LARGE: { status: 413, title: 'Too large', retryable: false },
  /**
   * A JSON call lacks `Content-Type: application/json`, or the request has a `Content-Encoding`.
   * Remedy: Send the header, and the body uncompressed.
   */
  ERR_UNSUPPORTED_MEDIA_TYPE: { status: 415, title: 'Unsupported media type', retryable: false },
  /**
   * The idempotency key was used for another request. Remedy: Use a new key for each new request.
   */
  ERR_IDEMPOTENCY_MISMATCH: { status: 422, title: 'Idempotency key was used for another request', retryable: false },
  /**
   * The caller exceeds its limits, and `reason` says which: `rate`, `requests` or `connections`; or
   * a rate limit of `kvorum/kit` had no permit within the timeout. Remedy: Wait as long as
   * `Retry-After` or `details.retryAfterMs` says. If the load is wanted, raise `rate` or spread the
   * load over more members: docs/operate/access-control.md.
   */
  ERR_RATE_LIMITED: { status: 429, title: 'Too many requests', retryable: true },
  /** Kvorum has a bug. Remedy: Please report it, with the log lines that have the `requestId`. */
  ERR_INTERNAL: { status: 500, title: 'Internal error', retryable: false },
  /**
   * There was no leader within the timeout: an election is under way, or a majority is down.
   * Remedy: Try again. If it lasts, see docs/operate/troubleshooting.md#no-leader.
   */
  ERR_NO_LEADER: { status: 503, title: 'No leader', retryable: true },
  /**
   * The node has too many requests, bytes or proposals at once, or its event loop is late; or a
   * limit of the cluster is reached (docs/reference/limits.md); or a service of `kvorum/kit` has
   * too many runs, or too many waiting calls of an HTTP client. Remedy: Wait as long as
   * `Retry-After` says. If it lasts, see docs/operate/troubleshooting.md#overload. With `isFull`, a
   * table of the cluster is full, and other calls are welcome; with `isLasting`, it stays full
   * until you delete from it.
   */
  ERR_OVERLOADED: { status: 503, title: 'Overloaded', retryable: true },
  /** The node is closing. Remedy: Call another node. */
  ERR_CLOSED: { status: 503, title: 'Node is closing', retryable: true },
  /**
   * The command has left this node, and no answer came in time. Its outcome is unknown. Remedy:
   * Look whether it took effect, or repeat it with a condition or the same idempotency key.
   */
  ERR_TIMEOUT: { status: 504, title: 'Timed out', retryable: true },
  /**
   * The stored data (`bytes`) has reached the quota (`quotaBytes`), or the keys fill the heap of a
   * member; or the DHT has no room for more values of this node. Remedy: Delete keys, or raise the
   * limit that the message names: docs/operate/troubleshooting.md#store-full.
   */
  ERR_QUOTA: { status: 507, title: 'Store quota exceeded', retryable: false },

  // Reported by clients, and by a stalled member.
  /**
   * A client reached none of its endpoints, or a proxy answered in place of a node; or the member
   * is stalled, for example until its state is repaired. A watch also fails with it if its member
   * has no leader. Remedy: Check the endpoints, and that the nodes run. Use another member.
   */
  ERR_UNAVAILABLE: { status: 503, title: 'No node could be reached', retryable: true },

  // Reported by clients, never by a node.
  /**
   * A picker found no registered instance of the service. Remedy: Start an instance, and check the
   * name.
   */
  ERR_NO_INSTANCE: { status: 503, title: 'No instance of the service is registered', retryable: true },
  /**
   * No instance owned the shard within the timeout. Remedy: Start an instance. `kvorum shards list
   * NAME` shows why a shard waits.
   */
  ERR_NO_OWNER: { status: 503, title: 'The shard has no owner', retryable: true },
  /**
   * A picker found registered instances, but none is passing. Remedy: Read their notes in `kvorum
   * service list NAME`.
   */
  ERR_NO_HEALTHY_INSTANCE: { status: 503, title: 'No instance of the service is healthy', retryable: true },
  /**
   * The circuit breaker of an HTTP client of `kvorum/kit` is open, so the request was not sent.
   * Remedy: Wait for `details.retryAfterMs`. A flow does so by itself.
   */
  ERR_BREAKER_OPEN: { status: 503, title: 'Circuit breaker is open', retryable: true },
  /**
   * Another service answered an HTTP client of `kvorum/kit` with an error, a redirect or malformed
   * JSON. Remedy: `details` has `status` and `body`. See the log of that service.
   */
  ERR_HTTP_RESPONSE: { status: 502, title: 'Another service answered with an error', retryable: true },
  /**
   * The database of a service has lost a commit that `kvorum/kit` cannot make up for. Only
   * `onError` gets this code. Remedy: See the database failover in docs/workflows/stuck-runs.md.
   */
  ERR_COMMIT_LOST: { status: 500, title: 'The database of a service has lost a commit', retryable: false },

  // Reported when a node starts or stops, never for a request: exit messages of the CLI, rejections
  // of `startNode()`.
  /**
   * An option, variable or key of the config file is invalid, or contradicts another one; or an
   * endpoint is not the cell that it should be; or a service cannot move to cells yet, or mixes
   * cells with one cluster (docs/operate/cells.md). Remedy: Correct the option that the message
   * names.
   */
  ERR_CONFIG: { status: 500, title: 'Invalid configuration', retryable: false },
  /**
   * A node cannot start, because another program listens on its HTTP or peer port. Remedy: Stop
   * that program (`ss -ltnp` shows it), or change `--listen` or `--http`.
   */
  ERR_ADDRESS_IN_USE: { status: 500, title: 'Address is in use', retryable: false },
  /**
   * Another process has the data directory open. Remedy: Stop that process. Never give two nodes
   * the same directory.
   */
  ERR_DATA_DIR_IN_USE: { status: 500, title: 'Data directory is in use', retryable: false },
  /**
   * The data directory has files that are not Kvorum's; or a restore needs an empty directory.
   * Remedy: Correct `--data-dir`.
   */
  ERR_DATA_DIR_FOREIGN: { status: 500, title: 'Data directory belongs to something else', retryable: false },
  /**
   * A newer version of Kvorum has written the data directory. Remedy: Start that version, or a
   * newer one.
   */
  ERR_DATA_VERSION: { status: 500, title: 'Data was written by a newer version', retryable: false },
  /**
   * The log of a member is damaged; or a record is damaged, and not yet repaired; or a snapshot
   * file is damaged or incomplete. Remedy: Delete nothing, and see docs/operate/damaged-members.md.
   * A client tries another member.
   */
  ERR_CORRUPT: { status: 500, title: 'Stored data is damaged', retryable: false },
  /**
   * A write to the disk failed, for example for lack of space, so the node has stopped. Remedy:
   * Make room or replace the disk, then start the node again. No acknowledged write is lost.
   */
  ERR_STORE_POISONED: { status: 500, title: 'A write to the disk failed', retryable: false },
  /**
   * The first members were not given the same list of members, or one of them has data already.
   * Remedy: Give all of them the same list, and empty directories.
   */
  ERR_BOOTSTRAP_CONFLICT: { status: 500, title: 'The initial members do not agree', retryable: false },
  /**
   * The name of this node belongs to a member with another identity: its data directory was lost or
   * exchanged, or a copy of it runs too. Remedy: Start only its newest data directory, or replace
   * the member: docs/operate/members.md.
   */
  ERR_MEMBER_REPLACED: { status: 500, title: 'This name belongs to another member', retryable: false },
  /**
   * The cluster secret differs from that of the other members. Remedy: Give all members the same
   * secret.
   */
  ERR_WRONG_SECRET: { status: 500, title: 'Cluster secret is wrong', retryable: false },
  /**
   * The join token is malformed, has expired, belongs to another cluster, or does not allow this
   * role. Remedy: Make a new one with `kvorum token create`.
   */
  ERR_BAD_TOKEN: { status: 500, title: 'Join token is malformed, expired or of another cluster', retryable: false },
  /**
   * The peer at that address belongs to another cluster, or the addresses in `join` belong to two
   * clusters; or this member would be a second cluster beside `details.otherCluster`. Remedy: Check
   * the addresses of the members. The message says how to keep either cluster.
   */
  ERR_WRONG_CLUSTER: { status: 500, title: 'Peer belongs to another cluster', retryable: false },
  /**
   * The peer at that address speaks no version of Kvorum's protocol that this node knows; or the
   * cluster has finished an upgrade, and this node is older. Remedy: Check the addresses, and start
   * the version that the message names.
   */
  ERR_WRONG_PROTOCOL: { status: 500, title: 'Peer speaks another version of the protocol', retryable: false },
  /**
   * The node has met an impossible state, and has stopped to protect its data. Remedy: This is a
   * bug. Please report it with the log.
   */
  ERR_INVARIANT: { status: 500, title: 'An internal invariant does not hold', retryable: false },
} as const satisfies Record<string, ErrorRow>;

/** Stable code of a KvorumError, such as ERR_LOCK_HELD: see docs/api/errors.md. */
export type ErrorCode = keyof typeof ERRORS;

/** Options of the constructor of KvorumError. */
export interface KvorumErrorOptions {
  /** Default `none`. */
  outcome?: Outcome | undefined;
  cause?: unknown;
  /**
   * Additional fields of the error, such as `current`, `holder`, `limit`, `compactRevision`. Plain
   * JSON data.
   */
  details?: Readonly<Record<string, unknown>> | undefined;
}

const BRAND = Symbol.for('kvorum.error');

/**
 * Error class of Kvorum. `code` is stable; `message` is for people and may change.
 *
 * @example
 * try { await node.put('a', '1') } catch (error) {
 *   if (KvorumError.is(error, 'ERR_NO_LEADER')) …
 * }
 */
export class KvorumError extends Error {
  readonly code: ErrorCode;
  /** Whether the failed call may have taken effect. */
  readonly outcome: Outcome;
  /** Further fields, which depend on the code: `holder` of ERR_LOCK_HELD, for example. */
  readonly details: Readonly<Record<string, unknown>>;

  constructor(code: ErrorCode, message: string, options: KvorumErrorOptions = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.name = 'KvorumError';
    this.code = code;
    this.outcome = options.outcome ?? 'none';
    this.details = options.details ?? {};
    Object.defineProperty(this, BRAND, { value: true });
  }

  /** HTTP status of the code. */
  get status(): number {
    return ERRORS[this.code].status;
  }

  /** Short description of the code. */
  get title(): string {
    return ERRORS[this.code].title;
  }

  /** Whether the same request may succeed if it is sent again. */
  get retryable(): boolean {
    return ERRORS[this.code].retryable;
  }

  /** @internal Makes `instanceof` accept the errors of another copy, as Nest's `@Catch` needs. */
  static override [Symbol.hasInstance](value: unknown): boolean {
    return this === KvorumError ? KvorumError.is(value) : super[Symbol.hasInstance](value);
  }

  /**
   * Whether `error` is a KvorumError, even of another copy of this package, and has the given
   * `code`, if any.
   */
  static is(error: unknown, code?: ErrorCode): error is KvorumError {
    return (
      typeof error === 'object' &&
      error !== null &&
      BRAND in error &&
      (code === undefined || ('code' in error && error.code === code))
    );
  }
}

/**
 * Throws ERR_INVARIANT if `condition` does not hold. That stops a replica in an impossible state,
 * in production as well.
 */
export function invariant(condition: unknown, message: string): asserts condition {
  if (!condition) throw new KvorumError('ERR_INVARIANT', message);
}

/** Returns ERR_INVALID_ARGUMENT. `message` says what is wrong, and what to do. */
export function invalid(message: string, options?: KvorumErrorOptions): KvorumError {
  return new KvorumError('ERR_INVALID_ARGUMENT', message, options);
}

/** Like `invalid`, and names the argument or option in `details`. `message` is a whole sentence. */
export function invalidArgument(option: string, message: string): KvorumError {
  return invalid(message, { details: { option } });
}

/** Returns the error for an option with which a node cannot start. */
export function badConfig(message: string): KvorumError {
  return new KvorumError('ERR_CONFIG', message);
}

/** Returns ERR_INVALID_ARGUMENT for an option. `problem` continues the sentence after its name. */
export function invalidOption(option: string, problem: string): KvorumError {
  return invalidArgument(option, `${option} ${problem}`);
}

/** Throws ERR_INVALID_ARGUMENT unless the argument `name` is a function. */
export function checkFunction(name: string, value: unknown): void {
  if (typeof value !== 'function') throw invalidOption(name, 'must be a function');
}

/** Returns the message of anything that was thrown. Never throws. */
export function messageOf(error: unknown): string {
  try {
    return String(error instanceof Error ? error.message : error);
  } catch {
    // For example an object without a prototype.
    return 'a value that has no text was thrown';
  }
}
