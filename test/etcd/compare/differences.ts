/** All intended differences from etcd. See docs/reference/etcd.md and docs/internals/etcd.md. */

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
    reason: 'a key has at most 4 KiB, because all keys are in memory; an option raises that',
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
    case: 'Watch: odd requests',
    etcd: /required revision has been compacted/,
    kvorum: /"created":true\}$/,
    reason: 'a negative start revision means the first revision',
  },
  {
    case: 'Watch: odd requests',
    etcd: /"created":true\}$/,
    kvorum: /"watch_id":-1\}$/,
    reason: 'a stream without watches, or with a watch of the future, gets the progress that it requests',
  },
  {
    case: 'Lock: a waiter loses its lease',
    etcd: /"key":"a\/2"/,
    kvorum: /mutex: session is expired|election: not leader/,
    reason: 'a waiter whose lease has ended fails; etcd grants it the name, and the next caller too',
  },
  {
    case: 'Cluster: members',
    etcd: /^"accepted"$|Peer URLs already exists/,
    kvorum: /kvorum start --join/,
    reason: 'members are added and moved by starting them, because a node proves its identity when it joins',
  },
  {
    case: 'Maintenance: hashes',
    etcd: /"hasHash":true/,
    kvorum: /required revision has been compacted/,
    reason: 'no hash is kept for the compacted revision',
  },
  {
    case: 'Maintenance: status, alarms and leadership',
    etcd: /"version":"3.5.0"/,
    kvorum: /cannot be lowered/,
    reason: 'the version of the API cannot be lowered',
  },
  {
    case: 'Gateway: JSON',
    etcd: /^\[400,\[\{"code":9|^\[404,|^\[501,/,
    kvorum: /^\[412,|^\[404,|^\[405,/,
    reason: "unknown paths and methods, and failed preconditions, get the answers of etcd's earlier gateway",
  },
  {
    case: 'Gateway: JSON',
    etcd: /^\[200,\[null\]\]$|unexpected token null/,
    kvorum: /^\[400,\[3\]\]$|key is not provided/,
    reason: "JSON is read as by etcd's earlier gateway: base64 is standard and padded, and null is an empty request",
  },
  {
    case: 'gRPC: frames and headers',
    etcd: /vs. 2097152/,
    kvorum: /vs. 2101248/,
    reason: 'the limit of a request follows from those of keys and values',
  },
  {
    case: 'gRPC: frames and headers',
    etcd: /^\["0"/,
    kvorum: /Decompressor is not installed/,
    reason: 'messages cannot be compressed',
  },
  {
    case: 'gRPC: frames and headers',
    etcd: /malformed grpc-timeout/,
    kvorum: /PROTOCOL_ERROR/,
    reason: 'a malformed deadline resets the stream',
  },
  {
    case: 'gRPC: frames and headers',
    etcd: /^\["0"/,
    kvorum: /invalid auth token/,
    reason: 'a wrong token is refused even without authentication',
  },
  {
    case: 'Auth: odd requests',
    etcd: /invalid auth management/,
    kvorum: /^\{"header"/,
    reason: 'a role may have a permission for an empty range or the empty key',
  },
  {
    case: 'Auth: calls that need no permission',
    etcd: /permission denied|user name is empty/,
    kvorum: /^\{("isEnabled":true)?\}$/,
    reason: 'every caller may read the members, the status and the alarms, as in the HTTP API',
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
    reason: 'a refused snapshot has the errors of all other calls; etcd sends the status UNKNOWN',
  },
  {
    case: 'Auth: stricter permissions',
    etcd: /^\{"header":\{[^}]*\}\}$/,
    kvorum: /permission denied/,
    reason: 'a lease belongs to the user that created it',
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
