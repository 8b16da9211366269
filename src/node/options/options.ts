/** Checks the options of `startNode()` and fills in defaults. */
import { join } from 'node:path';
import type { Registry } from 'prom-client';
import { badConfig, KvorumError, messageOf } from '../../errors.ts';
import { DEFAULT_SETTINGS } from '../../gossip/index.ts';
import { parsePolicy, type AccessPolicy } from '../../machine/access/policy.ts';
import { isWildcardHost } from '../../base/hosts.ts';
import type { Tracer } from '../../base/tracing.ts';
import { isAddress as isPeerAddress, parseAddress } from '../../transport/address.ts';
import { resolveBackup, type BackupPlan } from './backup-options.ts';
import { defaultBudgetBytes, MIN_BUDGET_BYTES } from '../platform/machine/default-budget.ts';
import { encodeMetadata } from './metadata.ts';
import { checkSecrets } from './secrets.ts';
import { resolveRegistry } from '../types/registry.ts';
import type {
  GossipTiming,
  HttpOptions,
  Limits,
  Logger,
  NodeOptions,
  PartialOptions,
  StoreOptions,
  Timing,
} from '../../api/kvorum-node.ts';
import { checkTypes } from './option-types.ts';

export const DEFAULT_LIMITS: Limits = {
  maxKeyBytes: 4 * 1024,
  // As in etcd. Kubernetes stores objects with 1 MiB of data and their metadata.
  maxValueBytes: 1536 * 1024,
  maxUncommittedBytes: 64 * 1024 * 1024,
  maxPending: 16_384,
  maxOverlayBytes: 32 * 1024 * 1024,
  logKeepBytes: 64 * 1024 * 1024,
  maxClients: 10_000,
  memoryBudgetBytes: defaultBudgetBytes(),
};

export const DEFAULT_TIMING: Timing = { tickMs: 10, heartbeatMs: 100, electionTimeoutMs: 1000, crashHintMs: 50 };

/**
 * Allowed ranges. They keep a cluster alive: a key must fit into an index entry, and a value into a
 * frame and the memory of a follower.
 */
export const LIMIT_BOUNDS: Readonly<Record<keyof Limits, readonly [number, number]>> = {
  maxKeyBytes: [1, 64 * 1024],
  maxValueBytes: [1, 8 * 1024 * 1024],
  maxUncommittedBytes: [1024, 1024 * 1024 * 1024],
  maxPending: [1, 1_000_000],
  maxOverlayBytes: [1024, 1024 * 1024 * 1024],
  logKeepBytes: [1024, 64 * 1024 * 1024 * 1024],
  // Upper limit of the transport.
  maxClients: [0, 10_000],
  memoryBudgetBytes: [MIN_BUDGET_BYTES, 1024 ** 4],
};

const TIMING_BOUNDS: Readonly<Record<keyof Timing, readonly [number, number]>> = {
  tickMs: [1, 1000],
  heartbeatMs: [1, 60_000],
  electionTimeoutMs: [10, 600_000],
  crashHintMs: [0, 60_000],
};

const GOSSIP_BOUNDS: Readonly<Record<keyof GossipTiming, readonly [number, number]>> = {
  probeIntervalMs: [20, 600_000],
  probeTimeoutMs: [10, 600_000],
  gossipIntervalMs: [10, 600_000],
  gossipToTheDeadMs: [0, 86_400_000],
  pushPullIntervalMs: [100, 86_400_000],
  deadRetryIntervalMs: [100, 86_400_000],
};

const STORE_BOUNDS: Readonly<Record<keyof StoreOptions, readonly [number, number]>> = {
  keepRevisions: [0, Number.MAX_SAFE_INTEGER],
  keepVersions: [0, Number.MAX_SAFE_INTEGER],
  keepMs: [0, Number.MAX_SAFE_INTEGER],
  quotaBytes: [0, Number.MAX_SAFE_INTEGER],
};

const PROGRESS_BOUNDS = { watchProgressMs: [100, 86_400_000] } as const;

export const silent: Logger = { debug() {}, info() {}, warn() {}, error() {} };

export interface ResolvedOptions {
  readonly name: string;
  /** True if the node derives its name from its key. Until then, `name` is `unnamed`. */
  readonly derivesName: boolean;
  readonly dataDir: string;
  /** Null: see addresses.ts. */
  readonly listen: string | null;
  readonly initialCluster: Readonly<Record<string, string>>;
  /** Addresses of members of a running cluster; null: the node does not join one. */
  readonly join: readonly string[] | null;
  /** Whether the node joins a running cluster if it has no data, instead of forming one. */
  readonly joins: boolean;
  readonly role: 'voter' | 'learner' | 'agent';
  /** Null: each member keeps its vote. */
  readonly voters: number | null;
  readonly ephemeral: boolean;
  readonly replaces: string | null;
  readonly joinToken: string | null;
  readonly advertise: string | null;
  /** Returns the secrets as they are now. Null: none. */
  readonly secret: (() => string | readonly string[]) | null;
  readonly initialPolicy: AccessPolicy | null;
  readonly http: HttpOptions | null;
  readonly logger: Logger;
  readonly tracer: Tracer | null;
  readonly auditLog: { readonly file: string; readonly hasWrites: boolean } | null;
  readonly registry: Registry;
  readonly limits: Limits;
  readonly store: Partial<StoreOptions>;
  readonly timing: Timing;
  readonly keepLead: boolean;
  /** False: the cluster needs no backup. Null: no schedule. */
  readonly backup: BackupPlan | false | null;
  readonly signal: AbortSignal | undefined;
  /** Encoded for gossip. */
  readonly metadata: Uint8Array;
  readonly gossip: Partial<GossipTiming>;
}

/** An even number survives no more losses than the number below it. */
export const VOTER_COUNTS = [3, 5, 7, 9] as const;

const NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;
const MAX_JOIN_ADDRESSES = 100;
const ROLES = ['voter', 'learner', 'agent'] as const;
/** Longest URL that gossip sends. */
const MAX_URL_CHARACTERS = 256;

export function isName(text: string): boolean {
  return NAME.test(text);
}

/** Returns true for an address to dial or listen at: `HOST:PORT`, with an IPv6 host in brackets. */
export function isAddress(text: string, zeroPort: boolean): boolean {
  return isPeerAddress(text) && (zeroPort || parseAddress(text).port > 0);
}

function numbers<T extends { readonly [K in keyof T]?: number }>(
  what: string,
  defaults: T,
  given: PartialOptions<T> | undefined,
  bounds: Readonly<Record<keyof T, readonly [number, number]>>,
): T {
  const result: { -readonly [K in keyof T]: number | undefined } = { ...defaults };
  for (const key of Object.keys(given ?? {}) as (keyof T)[]) {
    const value = given?.[key];
    if (value === undefined) continue;
    if (!Object.hasOwn(bounds, key)) throw badConfig(`${what}.${String(key)} is not an option`);
    const [least, most] = bounds[key];
    if (typeof value !== 'number' || !Number.isInteger(value) || value < least || value > most) {
      throw badConfig(`${what}.${String(key)} must be a whole number from ${least} to ${most}, not ${String(value)}`);
    }
    result[key] = value;
  }
  return result as T;
}

/** Throws ERR_CONFIG with a message that names the option. */
export function resolveOptions(options: NodeOptions): ResolvedOptions {
  checkTypes(options);
  const voters = resolveVoters(options);
  const derivesName = voters !== null && options.join !== undefined && options.name === undefined;
  const name = options.name ?? (derivesName ? 'unnamed' : 'n1');
  if (typeof name !== 'string' || !NAME.test(name)) {
    throw badConfig(`name must be 1 to 63 letters, digits, '-', '_' or '.', not ${JSON.stringify(name)}`);
  }
  const addresses = resolveJoin(name, options);
  const joins = addresses !== null && !isFirstMember(name, options);
  const initialCluster = resolveCluster(name, options, joins);
  const listen = options.listen ?? options.initialCluster?.[name] ?? null;
  if (listen !== null && !isAddress(listen, true)) {
    throw badConfig(`listen must be HOST:PORT, not ${JSON.stringify(listen)}`);
  }
  if (options.tracer !== undefined && typeof (options.tracer as Partial<Tracer> | null)?.startSpan !== 'function') {
    throw badConfig('tracer must be a Tracer of OpenTelemetry');
  }
  const { secret: given = null } = options;
  const secret = given === null || typeof given === 'function' ? given : () => given;
  if (secret !== null) checkSecrets(secret());
  if (secret === null && Object.keys(initialCluster).length > 1) {
    throw badConfig('a cluster of more than one node needs a secret, the same on every node');
  }
  const timing = numbers('timing', DEFAULT_TIMING, options.timing, TIMING_BOUNDS);
  const misfit = (rule: string): KvorumError => new KvorumError('ERR_CONFIG', rule, { details: { option: 'timing' } });
  if (timing.heartbeatMs < timing.tickMs) throw misfit('timing.heartbeatMs must be at least timing.tickMs');
  if (timing.electionTimeoutMs < 2 * timing.heartbeatMs) {
    throw misfit('timing.electionTimeoutMs must be at least twice timing.heartbeatMs');
  }
  const limits = numbers('limits', DEFAULT_LIMITS, options.limits, LIMIT_BOUNDS);
  const http = options.http === undefined || options.http === false ? null : options.http;
  if (http !== null && http.port !== undefined) {
    if (!Number.isInteger(http.port) || http.port < 0 || http.port > 65_535) {
      throw badConfig(`http.port must be a port number, not ${String(http.port)}`);
    }
  }
  if (http?.hostNames !== undefined && !isStringList(http.hostNames)) {
    throw badConfig('http.hostNames must be a list of host names');
  }
  if (http?.cells !== undefined && !(Array.isArray(http.cells) && http.cells.every(isStringList))) {
    throw badConfig('http.cells must be a list with the URLs of each cell');
  }
  numbers<{ watchProgressMs?: number }>('http', {}, { watchProgressMs: http?.watchProgressMs }, PROGRESS_BOUNDS);
  if (http?.tls?.clientCaFile !== undefined) checkClientCertificates(http, options);
  const httpAdvertise = http?.advertise === undefined ? {} : { advertise: resolveUrl(http.advertise) };
  const dataDir = options.dataDir ?? join('.kvorum', options.name ?? 'n1');
  return {
    name,
    derivesName,
    voters,
    ephemeral: options.ephemeral ?? false,
    dataDir,
    listen,
    initialCluster,
    join: addresses,
    joins,
    role: options.role ?? 'voter',
    replaces: options.replaces ?? null,
    joinToken: options.joinToken ?? null,
    advertise: options.advertise ?? null,
    secret,
    initialPolicy: resolvePolicy(options),
    http: http === null ? null : { ...http, ...httpAdvertise },
    logger: options.logger ?? silent,
    tracer: options.tracer ?? null,
    auditLog: resolveAudit(options),
    registry: resolveRegistry(options.registry),
    limits,
    store: numbers<Partial<StoreOptions>>('store', {}, options.store, STORE_BOUNDS),
    timing,
    keepLead: options.keepLead ?? false,
    backup: resolveBackup(options, dataDir),
    signal: options.signal,
    metadata: encodeMetadata(options.metadata ?? {}),
    gossip: resolveGossip(options.gossip),
  };
}

function resolveVoters({ voters, ephemeral, role, join, initialCluster }: NodeOptions): number | null {
  if (ephemeral === true && voters === undefined)
    throw badConfig('ephemeral needs voters, such as 5: without that option, a member that stops keeps its vote');
  if (voters === undefined) return null;
  if (!VOTER_COUNTS.some((count) => count === voters))
    throw badConfig(
      `voters must be 3, 5, 7 or 9, not ${typeof voters === 'string' ? `the text "${String(voters)}"` : String(voters)}`,
    );
  if (role === 'agent') throw badConfig('an agent has no vote: give voters to the members');
  if (join === undefined && initialCluster === undefined)
    throw badConfig('voters needs join or initialCluster, or each instance would be a cluster of its own');
  return voters;
}

/** Returns the options under the name that the node has derived. */
export function withName(options: ResolvedOptions, name: string): ResolvedOptions {
  return { ...options, name, initialCluster: { [name]: options.initialCluster[options.name]! } };
}

/** Refuses settings under which another caller would get the permissions of a certificate. */
function checkClientCertificates({ corsOrigin }: HttpOptions, { role }: NodeOptions): void {
  if (role === 'agent') throw badConfig('an agent cannot check client certificates: let their holders call members');
  if (corsOrigin !== '*') return;
  throw badConfig(
    'with the CORS origin *, any web page could use the client certificate of a browser: name one origin',
  );
}

function resolvePolicy({ initialPolicy, role, secret, join }: NodeOptions): AccessPolicy | null {
  if (initialPolicy === undefined) return null;
  if (role === 'agent') throw badConfig('an agent has no access policy: give initialPolicy to the members');
  // A node that joins with a token receives the secret.
  if (secret === undefined && join === undefined)
    throw badConfig('initialPolicy needs a secret, which signs access tokens');
  try {
    return parsePolicy(initialPolicy);
  } catch (error) {
    throw badConfig(`initialPolicy: ${messageOf(error)}`);
  }
}

function resolveAudit({ auditLog, audit, logger }: NodeOptions): ResolvedOptions['auditLog'] {
  // Programs in JavaScript can pass anything.
  if (audit !== undefined && !['changes', 'writes'].includes(audit)) throw badConfig('audit must be changes or writes');
  if (auditLog === undefined) {
    if (audit === undefined) return null;
    throw badConfig('audit needs auditLog, which is missing');
  }
  if (typeof auditLog !== 'string' || auditLog === '') throw badConfig('auditLog must be the path of a file, or -');
  if (auditLog === '-' && logger === undefined) throw badConfig('auditLog - needs a logger, which is missing');
  return { file: auditLog, hasWrites: audit === 'writes' };
}

function isStringList(value: unknown): boolean {
  return Array.isArray(value) && value.every((item) => typeof item === 'string');
}

function resolveGossip(given: PartialOptions<GossipTiming> | undefined): Partial<GossipTiming> {
  const gossip = numbers<Partial<GossipTiming>>('gossip', {}, given, GOSSIP_BOUNDS);
  const { probeIntervalMs = DEFAULT_SETTINGS.probeIntervalMs, probeTimeoutMs = DEFAULT_SETTINGS.probeTimeoutMs } =
    gossip;
  if (probeTimeoutMs >= probeIntervalMs)
    throw badConfig('gossip.probeTimeoutMs must be less than gossip.probeIntervalMs');
  return gossip;
}

/**
 * Whether `initialCluster` names the node. All nodes can have the same options then: the first
 * members form the cluster, and the others join it. A node that replaces a member always joins.
 */
function isFirstMember(name: string, { initialCluster, replaces }: NodeOptions): boolean {
  return initialCluster !== undefined && Object.hasOwn(initialCluster, name) && replaces === undefined;
}

/** Throws ERR_CONFIG for options that have a meaning only together with `join`. */
function resolveJoin(name: string, options: NodeOptions): readonly string[] | null {
  const { join, role, replaces, joinToken, advertise } = options;
  if (advertise !== undefined && !isAddress(advertise, false)) {
    throw badConfig(`advertise must be HOST:PORT, not ${JSON.stringify(advertise)}`);
  }
  if (join === undefined) {
    if (role !== undefined && role !== 'voter')
      throw badConfig(`role ${role} is for a node that joins a cluster: give join`);
    if (replaces !== undefined) throw badConfig('replaces is for a node that joins a cluster: give join');
    if (joinToken !== undefined) throw badConfig('joinToken is for a node that joins a cluster: give join');
    return null;
  }
  if (!Array.isArray(join) || join.length === 0 || join.length > MAX_JOIN_ADDRESSES) {
    throw badConfig(`join must be a list of 1 to ${MAX_JOIN_ADDRESSES} addresses`);
  }
  for (const address of join as unknown[]) {
    if (typeof address !== 'string' || !isAddress(address, false)) {
      throw badConfig(`join must be a list of HOST:PORT, not ${JSON.stringify(address)}`);
    }
  }
  if (role !== undefined && !ROLES.includes(role))
    throw badConfig(`role must be one of ${ROLES.join(', ')}, not ${role}`);
  if (replaces !== undefined && (typeof replaces !== 'string' || replaces === ''))
    throw badConfig('replaces must be the id or name of a member');
  if (role !== undefined && role !== 'voter' && isFirstMember(name, options)) {
    throw badConfig(
      `role ${role} is for a node that joins a cluster, and initialCluster names ${name} as a first member`,
    );
  }
  return join;
}

/** Returns the base URL without a trailing slash. */
function resolveUrl(text: string): string {
  const url = URL.parse(text);
  const isBase = url !== null && url.search === '' && url.hash === '' && url.username === '' && url.password === '';
  if (!isBase || !/^https?:$/u.test(url.protocol) || isWildcardHost(url.hostname) || text.length > MAX_URL_CHARACTERS) {
    throw badConfig(`http.advertise must be a URL such as http://10.0.0.5:7101, not ${JSON.stringify(text)}`);
  }
  return (url.origin + url.pathname).replace(/\/+$/u, '');
}

/** Returns the members that form the cluster; only this node if it joins one. */
function resolveCluster(name: string, options: NodeOptions, joins: boolean): Readonly<Record<string, string>> {
  if (options.initialCluster === undefined) return { [name]: options.listen ?? '127.0.0.1:0' };
  const entries = Object.entries(options.initialCluster);
  const seen = new Map<string, string>();
  for (const [member, address] of entries) {
    if (!NAME.test(member)) throw badConfig(`initialCluster: ${JSON.stringify(member)} is not a name`);
    if (typeof address !== 'string' || !isAddress(address, entries.length === 1)) {
      throw badConfig(`initialCluster.${member} must be HOST:PORT, not ${JSON.stringify(address)}`);
    }
    const other = seen.get(address);
    if (other !== undefined && !address.endsWith(':0'))
      throw badConfig(`initialCluster: ${other} and ${member} have the same address ${address}`);
    seen.set(address, member);
  }
  if (joins) return { [name]: options.initialCluster[name] ?? options.listen ?? '127.0.0.1:0' };
  if (!Object.hasOwn(options.initialCluster, name)) {
    const names = entries.map(([member]) => member).join(', ') || 'nobody';
    throw badConfig(`initialCluster does not name this node, ${name}: it has ${names}. To join these, give join too`);
  }
  return options.initialCluster;
}
