/** Checks the names and types of a node's options. Programs in JavaScript can pass anything. */
import type { HttpOptions, NodeOptions } from '../../api/kvorum-node.ts';
import { KvorumError } from '../../errors.ts';

/** All options of `T`. Null: the code that reads the option checks it. */
type Types<T> = Readonly<Record<keyof T, 'a boolean' | 'a string' | 'an object' | null>>;

const NODE_TYPES: Types<NodeOptions> = {
  dataDir: 'a string',
  listen: 'a string',
  advertise: 'a string',
  joinToken: 'a string',
  initialCluster: 'an object',
  limits: 'an object',
  store: 'an object',
  timing: 'an object',
  ephemeral: 'a boolean',
  keepLead: 'a boolean',
  metadata: 'an object',
  gossip: 'an object',
  name: null,
  join: null,
  role: null,
  voters: null,
  replaces: null,
  secret: null,
  initialPolicy: null,
  http: null,
  auditLog: null,
  audit: null,
  logger: null,
  tracer: null,
  registry: null,
  backup: null,
  signal: null,
};

const HTTP_TYPES: Types<HttpOptions> = {
  host: 'a string',
  advertise: 'a string',
  corsOrigin: 'a string',
  console: 'a boolean',
  plain: 'a boolean',
  tls: 'an object',
  port: null,
  maxInflightRequests: null,
  token: null,
  hostNames: null,
  cells: null,
  watchProgressMs: null,
};

/** Throws ERR_CONFIG, which names the option. Its value is not shown: it may be a secret. */
export function checkTypes(options: NodeOptions): void {
  const unknown = Object.keys(options).find((name) => !Object.hasOwn(NODE_TYPES, name));
  if (unknown !== undefined) throw new KvorumError('ERR_CONFIG', `${unknown} is not an option of startNode()`);
  check('', options, NODE_TYPES);
  const { http } = options;
  // `true` serves the API with the defaults.
  if (http === undefined || typeof http === 'boolean') return;
  if (typeOf(http) !== 'an object') {
    const message = `http must be an object such as { host: '127.0.0.1', port: 7101 }, or false, not ${typeOf(http)}`;
    throw new KvorumError('ERR_CONFIG', message);
  }
  check('http.', http, HTTP_TYPES);
}

function check<T extends object>(prefix: string, options: T, types: Types<T>): void {
  for (const [name, expected] of Object.entries<string | null>(types)) {
    const value: unknown = options[name as keyof T];
    if (expected === null || value === undefined || value === null || typeOf(value) === expected) continue;
    throw new KvorumError('ERR_CONFIG', `${prefix}${name} must be ${expected}, not ${typeOf(value)}`);
  }
}

function typeOf(value: unknown): string {
  if (value === null) return 'null';
  if (Array.isArray(value)) return 'a list';
  return typeof value === 'object' ? 'an object' : `a ${typeof value}`;
}
