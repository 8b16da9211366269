/** All intended differences between etcd and Kvorum. docs/etcd.md explains them to users. */

export interface Difference {
  /** Name of the case that shows the difference. The comparison fails if the case does not. */
  readonly case: string;
  /** Patterns for the JSON of the two outcomes of a step. */
  readonly etcd: RegExp;
  readonly kvorum: RegExp;
  readonly reason: string;
}

export const DIFFERENCES: readonly Difference[] = [
  {
    case: 'KV: limits of keys and values',
    etcd: /^"accepted"$/,
    kvorum: /etcdserver: request is too large/,
    reason: 'a key has at most 4 KiB and a value 1 MiB, because large entries delay heartbeats; options raise both',
  },
  {
    case: 'KV: sizes',
    etcd: /^"accepted"$/,
    kvorum: /etcdserver: request is too large/,
    reason: 'a transaction returns at most 8 MiB, because each member evaluates it in one step',
  },
  {
    case: 'KV: reserved keys',
    etcd: /^2$/,
    kvorum: /^1$/,
    reason: 'keys below _kvorum/ belong to the cluster: only a deletion within that prefix removes them',
  },
  {
    case: 'KV: reserved keys',
    etcd: /^"accepted"$/,
    kvorum: /etcdserver: permission denied/,
    reason: 'the key of the access policy cannot be written',
  },
  {
    case: 'Lock: a waiter loses its lease',
    etcd: /"key":"a\/2"/,
    kvorum: /mutex: session is expired|election: not leader/,
    reason: 'a waiter whose lease has ended fails; etcd 3.4 grants it the name, and the next caller too',
  },
  {
    case: 'Cluster: members',
    etcd: /^"accepted"$|Peer URLs already exists/,
    kvorum: /kvorum start --join/,
    reason: 'members are added and moved by starting them, because a node proves its identity when it joins',
  },
  {
    case: 'Auth: passwords and tokens',
    etcd: /no password user/,
    kvorum: /invalid user ID or password/,
    reason: 'a refused login does not tell whether the user exists',
  },
  {
    case: 'Auth: watches and snapshots',
    etcd: /"code":2,"text":"auth: /,
    kvorum: /"text":"etcdserver: (permission denied|user name is empty)/,
    reason: 'a refused snapshot has the errors of all other calls; etcd 3.4 sends the status UNKNOWN',
  },
  {
    case: 'Auth: stricter permissions',
    etcd: /^\{"header":\{[^}]*\}\}$/,
    kvorum: /permission denied/,
    reason: 'a lease belongs to the user that created it',
  },
  {
    case: 'Auth: stricter permissions',
    etcd: /"prev_kv"/,
    kvorum: /permission denied/,
    reason: 'a put in a transaction returns the previous value only to a user who may read it',
  },
  {
    case: 'Auth: stricter permissions',
    etcd: /"response_txn"/,
    kvorum: /permission denied/,
    reason: 'a nested transaction needs permissions, too; etcd 3.4 does not check them',
  },
  {
    case: 'Auth: stricter permissions',
    etcd: /^\{"header"/,
    kvorum: /the name of a user has/,
    reason: 'a user is a principal, whose name is part of its tokens and commands',
  },
  {
    case: 'Auth: revisions',
    etcd: /^0$/,
    kvorum: /^1$/,
    reason: 'users and roles are stored in the key of the access policy',
  },
];
