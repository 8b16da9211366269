/** Connections of the npm client `etcd3`, without its retries. */
import { Etcd3, type IOptions } from 'etcd3';

/** Time limit of a call. It is longer than an election on a busy machine. */
const DEADLINE_MS = 15_000;

type Policy = NonNullable<NonNullable<IOptions['faultHandling']>['global']>;

/** By default the client repeats a write whose answer was lost, which may apply it twice. */
const ONE_ATTEMPT = { execute: async (attempt: () => unknown) => await attempt() } as unknown as Policy;

/** Each call and each stream goes to a random host. */
export function connectOnce(hosts: readonly string[]): Etcd3 {
  return new Etcd3({
    hosts: [...hosts],
    faultHandling: { global: ONE_ATTEMPT, host: () => ONE_ATTEMPT },
    defaultCallOptions: ({ isStream }) => (isStream ? {} : { deadline: Date.now() + DEADLINE_MS }),
    // Without a pool of its own, all clients of a process share one socket for each host.
    grpcOptions: { 'grpc.use_local_subchannel_pool': 1, 'grpc.max_reconnect_backoff_ms': 1000 },
  });
}

/** Returns the end of the range of all keys with this prefix, which ends with a slash. */
export function endOf(prefix: string): Buffer {
  return Buffer.from(`${prefix.slice(0, -1)}0`);
}
