/** Options that locks, semaphores, elections and barriers share. */
import type { Duration } from '../../base/duration-option.ts';
import type { CallOptions } from '../options.ts';
import type { Lease } from './lease.ts';

/** Options of the calls that wait in a queue: for a lock, a semaphore or an election. */
export interface AcquireOptions extends CallOptions {
  /**
   * TTL of the lease that holds the lock: 1 s to 24 h. The client renews it after a third of the
   * TTL. Default '15s'.
   */
  readonly ttl?: Duration | undefined;
  /**
   * How long to wait in the queue, on top of `timeout`. Default 0: the call does not wait.
   * `Infinity`: until `signal` is aborted.
   *
   * Nodes limit a wait to one minute, so a longer wait consists of several requests. A lease keeps
   * the position in the queue between them. A lease of your own (`lease`) does not, because it
   * could then acquire a lock that nobody waits for any more.
   *
   * If a node restarts or a proxy cuts the request, the client asks again for the time that is
   * left. A restart keeps the position. A cut request loses it, unless a lease keeps it as
   * described. If no node answers around the end of the wait, the call fails with the error of the
   * nodes, at most `timeout` later.
   *
   * A wait of more than a minute also survives an outage of the cluster, if any call of this client
   * has succeeded before. If the outage lasts longer than `ttl`, the client loses its position and
   * joins the queue again.
   */
  readonly wait?: Duration | undefined;
  /**
   * Lease (or its id) that holds the lock, instead of one made for it. The lock is lost when the
   * lease ends. Releasing the lock keeps the lease.
   *
   * Callers that share a lease exclude each other as processes do. While one of them holds a name
   * or waits for it, the others use leases of their own, which end with the shared one.
   *
   * A bare id tells the client that the process has restarted: it gets the lock of that lease
   * again, with the same token. So pass the `Lease` object where you have it, and never let two
   * running processes lock one name with one id.
   *
   * After an abort, or an error with outcome `unknown`, the lease may hold the lock: acquire again
   * with the same lease, or revoke the lease. If this process renews the lease, the client releases
   * such a lock after the TTL.
   */
  readonly lease?: Lease | string | undefined;
  /**
   * Description of the holder, shown to all clients: any JSON up to 4 KiB. Default: `owner` of the
   * client.
   */
  readonly owner?: unknown;
}
