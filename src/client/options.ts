/** Options of a client and of its calls. */
import type { BackoffOptions } from '../base/backoff.ts';
import type { Duration } from '../base/duration-option.ts';
import type { ClientEnvironment } from '../base/environment.ts';
import type { Tracer } from '../base/tracing.ts';
import type { Consistency, Key } from './transport/api.ts';
import type { Fetch } from './transport/http-link.ts';
import type { OptionNames } from './calls/unknown-options.ts';

/** Options of `connect`. */
export interface ConnectOptions {
  /** Time limit of a call, including all retries. Default '10s'. */
  readonly timeout?: Duration | undefined;
  /**
   * Time limit of one attempt; after it, the client tries another node. While the whole cluster is
   * slow, the client waits twice as long. At most '60s'. Default '3s'.
   */
  readonly attemptTimeout?: Duration | undefined;
  /**
   * Access token, or the HTTP token of the nodes (`--http-token-file`). `kvorum://` endpoints take
   * an access token, unless there is a `secret`, and never send it. A function is called for each
   * request. When it returns another token, open streams and connections change to that token.
   */
  readonly token?: string | (() => string) | undefined;
  /**
   * Certificates (PEM) of further authorities to trust for `https://` endpoints. A function is
   * called for each request. Not for browsers, and ignored with the option `fetch`.
   */
  readonly ca?: string | (() => string) | undefined;
  /**
   * Secret of the cluster, for `kvorum://` endpoints: full access. A function is called for each
   * connection.
   */
  readonly secret?: string | (() => string) | undefined;
  /**
   * Name of this client in the logs of nodes, for `kvorum://` endpoints: 1 to 63 characters, not
   * the name of a member. Default `client`.
   */
  readonly name?: string | undefined;
  /**
   * Sends calls to the leader if possible, which saves forwarding them. But if one of three voters
   * is much nearer than the leader, that voter is faster. With this option, the client reads the
   * cluster state every 5 s while there are calls. Default false.
   */
  readonly preferLeader?: boolean | undefined;
  /**
   * Keeps the endpoints up to date with the live members of the cluster. Suspected members come
   * last, and the configured endpoints stay as the last resort. The client then reads the member
   * list every 5 s while there are calls, and again after a failure.
   *
   * Members are called at the addresses that they advertise (`--http-advertise`, `--advertise`),
   * once they have proved there that they belong to this cluster. A client with only `https://`
   * endpoints leaves out members that advertise `http://`, which would expose its token. Default
   * false.
   */
  readonly discover?: boolean | undefined;
  /**
   * Over HTTP, the gets, puts, deletes, transactions and lock calls of one turn of the event loop
   * share a request, `POST /v1/batch`. Pass false if a proxy must see each call. Default: true, but
   * false with the option `fetch`, which may add headers for each caller. Ignored in browsers.
   */
  readonly batch?: boolean | undefined;
  /**
   * Description of this client, shown with its leases and locks: any JSON up to 4 KiB, or null for
   * none. Default: `{ host, pid }` of the process, if the runtime tells them, which browsers and
   * Deno without `--allow-sys` do not. A call with `once: { key }` has no default.
   */
  readonly owner?: unknown;
  /** Delays between the attempts of a call. */
  readonly backoff?: BackoffOptions | undefined;
  /** TTL of the session that lets the cluster apply a retried write once. Default '60s'. */
  readonly sessionTtl?: Duration | undefined;
  /**
   * Maximum number of unanswered writes in a session; further writes wait in the client. 1 to 1000,
   * default 512.
   */
  readonly sessionWindow?: number | undefined;
  /**
   * How long `close` of the client, and of each lock or lease, waits for a cluster that does not
   * respond. Locks and leases that could not be released by then end with their TTL. Default '5s'.
   */
  readonly closeTimeout?: Duration | undefined;
  /**
   * Tracer of OpenTelemetry. Each request to a node gets a span, which the node continues if it has
   * a tracer, too. Default: no spans.
   */
  readonly tracer?: Tracer | undefined;
  /**
   * Function that sends all HTTP requests. The default is the global `fetch`, or on Node.js its
   * faster dispatcher. A fake for a test needs only the status and the body of a node's answers.
   */
  readonly fetch?: Fetch | undefined;
  /** Clock, timers and random numbers, for tests. Default: the real ones. */
  readonly environment?: ClientEnvironment | undefined;
}

const BACKOFF: OptionNames<BackoffOptions> = { baseMs: 1, maxMs: 1 };

/** Options of every client, also of one in the process of its node. */
export const CLIENT_OPTIONS = {
  timeout: 1,
  attemptTimeout: 1,
  closeTimeout: 1,
  sessionTtl: 1,
  sessionWindow: 1,
  owner: 1,
  backoff: BACKOFF,
  environment: 1,
} as const;

export const CONNECT_OPTIONS: OptionNames<ConnectOptions> = {
  ...CLIENT_OPTIONS,
  token: 1,
  ca: 1,
  secret: 1,
  name: 1,
  preferLeader: 1,
  discover: 1,
  batch: 1,
  tracer: 1,
  fetch: 1,
};

/** Options of every call. */
export interface CallOptions {
  /** Time limit of this call, including all retries. Default: `timeout` of the client. */
  readonly timeout?: Duration | undefined;
  /** Rejects the call with the reason of the signal. A write may have been applied all the same. */
  readonly signal?: AbortSignal | undefined;
  /**
   * How a write is protected against being applied twice:
   *
   * - absent: by a sequence number of the client's session. The client retries the write until it
   *   is answered.
   * - a string, or `{ key }`: by an idempotency key of yours, so that another process can repeat
   *   the write. 1 to 255 printable ASCII characters, remembered for an hour.
   * - `false`: not at all. The client does not retry the write after an unknown outcome. The
   *   `fetch` of Deno and of browsers may send it again by itself if the connection is reset.
   */
  readonly once?: string | { readonly key: string } | false | undefined;
}

/** Options of `client.deleteRange`. */
export interface DeleteRangeOptions extends CallOptions {
  /**
   * Deletes about 1000 keys at a time, so that the cluster needs little memory and other writes do
   * not wait. The deletion is then not atomic, and keys that others write meanwhile may stay. It
   * also needs the permission to read the range, and `timeout` limits each of its requests.
   *
   * An error halfway has `details.deleted` and `details.startRevision`; repeat the call to delete
   * the rest. A repetition with the same `once` key leaves the keys that were written since the
   * first call, and counts only the keys that it has deleted itself. The call rejects with
   * ERR_OVERLOADED if others keep adding keys to the range faster than it can list them.
   */
  readonly inParts?: boolean | undefined;
}

/** Options of the calls that read keys. */
export interface ReadOptions extends Omit<CallOptions, 'once'> {
  /**
   * `linearizable` (default), or `stale`: the state of the responding node, without asking the
   * leader.
   */
  readonly consistency?: Consistency | undefined;
  /**
   * Reads the state at this revision. Rejects with ERR_FUTURE_REVISION, or with ERR_COMPACTED
   * (`details.compactRevision`) if the revision is no longer kept.
   */
  readonly revision?: number | undefined;
  /** @internal Reads at this revision or a later one, if possible without a round trip. */
  readonly minRevision?: number | undefined;
}

/**
 * Required state of the key: `absent`, `exists`, or its modRevision. Otherwise the write rejects
 * with ERR_CAS_FAILED; `details.current` is the current entry, or null.
 */
export type WriteCondition = 'absent' | 'exists' | number;

/** Options of the calls that write or delete one key. */
export interface WriteOptions extends CallOptions {
  /**
   * The write takes effect only if this holds, and otherwise rejects with ERR_CAS_FAILED. The value
   * `undefined` is refused, so write `entry?.modRevision ?? 'absent'`.
   */
  readonly condition?: WriteCondition;
  /** Returns the previous entry. */
  readonly prev?: boolean | undefined;
}

/** Options of `client.put`. */
export interface PutOptions extends WriteOptions {
  /** Lease that the key is attached to, or its id. The key is deleted when the lease ends. */
  readonly lease?: string | { readonly id: string } | undefined;
  /**
   * Deletes the key after this time unless it is put again: 1 s to 24 h. The client does not renew
   * it. The key may live up to an eighth longer, because the puts of a client share leases, and
   * a change of the leader adds up to five minutes. A shared lease cannot be revoked: delete the
   * key instead. A put with `once` takes a lease of its own, unless the cluster has 50,000 leases.
   * A later put without `ttl` makes the key permanent. Default: permanent.
   */
  readonly ttl?: Duration | undefined;
  /** Media type of the value. Default: `contentType` of the codec. */
  readonly contentType?: string | undefined;
}

/** Range of keys: a `prefix`, or `start` (inclusive) and `end` (exclusive). Default: all keys. */
export interface SpanOptions {
  /** The value `undefined` is refused, because it would select all keys. */
  readonly prefix?: Key;
  readonly start?: Key | undefined;
  /** First key after the range. Absent or empty: all keys from `start` on. */
  readonly end?: Key | undefined;
}

/** Options of `client.list` and `client.keys`. */
export interface ListOptions extends ReadOptions, SpanOptions {
  /** Maximum number of entries on a page: 1 to 1000, default 100. */
  readonly limit?: number | undefined;
  /**
   * `nextCursor` of the previous page. The next page has the same revision. Repeat `prefix`,
   * `start` and `end` with it, or pass `prefix: ''` for all keys. A cursor without a range, or one
   * that reaches outside of the range, is refused, because a caller may have edited it.
   */
  readonly cursor?: string | undefined;
}
