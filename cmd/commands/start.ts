/** `kvorum start`: one node in the foreground. */
import { readFileSync, writeFileSync } from 'node:fs';
import module from 'node:module';

import type {
  HttpOptions,
  KvorumNode,
  Limits,
  Logger,
  NodeOptions,
  StoreOptions,
  Timing,
} from '../../src/api/kvorum-node.ts';
import { readVariable } from '../../src/base/user-input.ts';
import { KvorumError, messageOf } from '../../src/errors.ts';
import { refusePublicFile } from '../../src/node/platform/machine/public-file.ts';
import { PEER_PORT_OPENED } from '../../src/node/platform/peer-port-channel.ts';
import { BACKUP_OPTIONS, backupOptions } from '../start/backup-options.ts';
import { CONFIG_OPTION, type CommandDeclaration, type Invocation } from '../command.ts';
import { EXIT, exitCodeOfNode, reportError, UsageError, type ExitCode } from '../exit.ts';
import { HTTP_OPTIONS } from '../start/http-options.ts';
import { JOIN_OPTIONS, joinOptions } from '../start/join-options.ts';
import { parseJsonFile } from '../parsing/json-reader.ts';
import { flagName, option, type Options, type Values } from '../parsing/options.ts';
import {
  bytes,
  duration,
  filePath,
  flag,
  hostPort,
  integer,
  members,
  metadata,
  nodeName,
  oneOf,
  showHostPort,
  type Parse,
  type ParseContext,
} from '../parsing/parse.ts';
import { readChanging } from '../start/changing-file.ts';
import { tolerateFullHeap } from '../v8/full-heap.ts';
import { limitOldGeneration } from '../v8/old-generation.ts';
import { registeredTracer } from '../start/registered-tracer.ts';
import { withOriginalFlags } from '../v8/v8-flags.ts';
import { limitYoungGeneration } from '../v8/young-generation.ts';
import { openToOthers, readSecret, readTokens } from './secret.ts';

/** Interval for checking whether the started node is ready. */
const READY_POLL_MS = 10;
/** Requests are frequent: they look at the file of tokens once in this time. */
const TOKEN_LOOK_MS = 1000;

/** `-`: the log of the node. */
const filePathOrLog: Parse<string> = Object.assign(
  (value: string, context: ParseContext) => (value === '-' ? value : filePath(value, context)),
  { files: true as const },
);

const PROCESS = 'Logging and process:';
const STORE = 'Store (the same on every node):';
const LIMITS = 'Limits:';
const TIMING = 'Timing (the same on every node):';

const OPTIONS = {
  name: option({
    flags: '--name <name>',
    description: 'name of the node, unique in its cluster: up to 63 letters, digits, "-", "_" or "."',
    parse: nodeName,
    fallback: undefined,
    shown: 'n1; with --voters and --join, it follows from the key',
  }),
  dataDir: option({
    flags: '--data-dir <dir>',
    description: 'directory of the data and the identity of the node; another --name does not make it another member',
    parse: filePath,
    fallback: undefined,
    shown: '.kvorum/<name>',
  }),
  listen: option({
    flags: '--listen <host:port>',
    description: 'address of the peer port, where the other nodes reach this one',
    parse: hostPort({ minPort: 0 }),
    fallback: undefined,
    shown: 'its own in --initial-cluster, else as before, else 127.0.0.1 and a free port',
  }),
  ...HTTP_OPTIONS,
  auditLog: option({
    flags: '--audit-log <file>',
    description: 'file for refused calls, and for changes of access, members and locks, as JSON lines; -: the log',
    parse: filePathOrLog,
    fallback: undefined,
    shown: 'none',
  }),
  audit: option({
    flags: '--audit <events>',
    description: 'events in the audit log: changes, or writes for every write, too',
    parse: oneOf('changes', 'writes'),
    fallback: undefined,
    shown: 'changes',
  }),
  initialCluster: option({
    flags: '--initial-cluster <members>',
    description:
      'name=host:port of each initial member, the same on all; with --join, all others join them; later, addresses at which to look for members that have moved',
    parse: members,
    fallback: undefined,
    shown: 'a cluster of one',
  }),
  metadata: option({
    flags: '--metadata <name=value,...>',
    description: 'labels that the list of members shows, such as zone=b,rack=7: up to 512 bytes in all',
    parse: metadata,
    fallback: undefined,
    shown: 'nothing',
  }),
  secretFile: option({
    flags: '--secret-file <file>',
    description:
      'file with the secret that the members share (16 bytes or more), or with a list while it is changed; the ' +
      'secret may be in KVORUM_SECRET',
    parse: filePath,
    fallback: undefined,
  }),
  initialPolicy: option({
    flags: '--initial-policy <file>',
    description: 'access policy for a cluster that has none; until it has one, callers without full access are refused',
    parse: filePath,
    fallback: undefined,
    shown: 'none',
  }),
  drainTimeout: option({
    flags: '--drain-timeout <duration>',
    description: 'time for running requests to finish when the node stops',
    parse: duration(0, 600_000),
    fallback: 2000,
    shown: '2s',
    group: PROCESS,
  }),
  stopOnStdinEnd: option({
    flags: '--stop-on-stdin-end',
    description: 'stop when standard input ends, so that the node does not outlive its parent process',
    parse: flag,
    fallback: false,
    group: PROCESS,
  }),
  startedFile: option({
    flags: '--started-file <file>',
    description:
      'file that is written when the node has accepted its options and opened its ports, even without a majority',
    parse: filePath,
    fallback: undefined,
    group: PROCESS,
  }),
  logLevel: option({
    flags: '--log-level <level>',
    description: 'debug, info, warn, error or silent',
    parse: oneOf('debug', 'info', 'warn', 'error', 'silent'),
    fallback: 'info' as const,
    shown: 'info',
    group: PROCESS,
  }),
  logFormat: option({
    flags: '--log-format <format>',
    description: 'text or json, on standard error',
    parse: oneOf('text', 'json'),
    fallback: undefined,
    shown: 'text on a terminal, else json',
    group: PROCESS,
  }),
  output: option({
    flags: '-o, --output <format>',
    description: 'format of the line on standard output when the node is ready: text or json',
    parse: oneOf('text', 'json'),
    fallback: 'text' as const,
    shown: 'text',
    group: PROCESS,
  }),
  ...CONFIG_OPTION,
  ...JOIN_OPTIONS,
  ...BACKUP_OPTIONS,
  memoryBudget: limit(
    '--memory-budget <size>',
    'memory for the work of the node, at least 256MiB; the process can peak a third higher',
    'from the limits of the container and the heap',
    256 * 1024 ** 2,
    1024 ** 4,
  ),
  maxKeyBytes: limit('--max-key-bytes <size>', 'largest key, up to 64KiB', '4KiB', 1, 65_536),
  maxValueBytes: limit('--max-value-bytes <size>', 'largest value, up to 8MiB', '1536KiB', 1, 8 * 1024 ** 2),
  maxUncommittedBytes: limit(
    '--max-uncommitted-bytes <size>',
    'writes that are proposed but not committed',
    '64MiB',
    1024,
    1024 ** 3,
  ),
  maxOverlayBytes: limit(
    '--max-overlay-bytes <size>',
    'writes that are applied but not stored',
    '32MiB',
    1024,
    1024 ** 3,
  ),
  logKeepBytes: limit(
    '--log-keep-bytes <size>',
    'log kept for members that fall behind',
    '64MiB',
    1024,
    64 * 1024 ** 3,
  ),
  quota: option({
    flags: '--quota <size>',
    description: 'quota for keys, values and history; 0 for no limit',
    parse: bytes(0, Number.MAX_SAFE_INTEGER),
    fallback: undefined,
    shown: '2GiB',
    group: STORE,
  }),
  keepHistory: option({
    flags: '--keep-history <duration>',
    description: 'how long old versions are kept; 0 for no limit by time',
    parse: duration(0, 365 * 86_400_000),
    fallback: undefined,
    shown: '24h',
    group: STORE,
  }),
  keepRevisions: option({
    flags: '--keep-revisions <n>',
    description: 'number of revisions for which old versions are kept',
    parse: integer(0, Number.MAX_SAFE_INTEGER),
    fallback: undefined,
    shown: '100000',
    group: STORE,
  }),
  keepVersions: option({
    flags: '--keep-versions <n>',
    description: 'number of old versions that are kept',
    parse: integer(0, Number.MAX_SAFE_INTEGER),
    fallback: undefined,
    shown: '500000',
    group: STORE,
  }),
  maxPending: option({
    flags: '--max-pending <n>',
    description: 'writes and reads that wait for their answer',
    parse: integer(1, 1_000_000),
    fallback: undefined,
    shown: '16384',
    group: LIMITS,
  }),
  maxInflightRequests: option({
    flags: '--max-inflight-requests <n>',
    description: 'concurrent HTTP requests; further ones wait',
    parse: integer(1, 1_000_000),
    fallback: undefined,
    shown: '4096',
    group: LIMITS,
  }),
  heartbeat: timing(
    '--heartbeat <duration>',
    'interval between heartbeats of the leader, at least the round trip between members',
    '100ms',
    1,
    60_000,
  ),
  electionTimeout: timing(
    '--election-timeout <duration>',
    'time without a heartbeat until an election, at least twice the heartbeat',
    '1s',
    10,
    600_000,
  ),
  crashHint: timing(
    '--crash-hint <duration>',
    "longest wait until an election after the leader's process has exited",
    '50ms',
    0,
    60_000,
  ),
  tick: timing('--tick <duration>', 'resolution of the clock', '10ms', 1, 1000),
  keepLead: option({
    flags: '--keep-lead',
    description: 'stay the leader although another voter would serve much better',
    parse: flag,
    fallback: false,
    group: TIMING,
  }),
} satisfies Options;

function limit(flags: string, what: string, shown: string, min: number, max: number) {
  return option({ flags, description: what, parse: bytes(min, max), fallback: undefined, shown, group: LIMITS });
}

function timing(flags: string, what: string, shown: string, min: number, max: number) {
  const parse = duration(min, max);
  return option({ flags, description: what, parse, fallback: undefined, shown, group: TIMING });
}

type StartValues = Values<typeof OPTIONS>;

export const start: CommandDeclaration<typeof OPTIONS> = {
  name: 'start',
  summary: 'run one node in the foreground',
  description:
    'Run one node in the foreground. Without --initial-cluster and --join it is a cluster of one.\n' +
    'SIGTERM, SIGINT or the end of its terminal stops it: it hands over leadership, drains and exits with 0; a second signal forces the exit.\n' +
    'Exit code 78: no restart helps, as after the removal of this member.',
  args: [],
  isNode: true,
  options: OPTIONS,
  examples: [
    ['kvorum start', 'a cluster of one, data in .kvorum/n1'],
    ['kvorum start --config /etc/kvorum.json', 'options from a file'],
  ],
  notes: `\`kvorum init\` writes all files of a production cluster.

A cluster of three by hand, on three machines with the same secret file:
  kvorum start --name n1 --data-dir /var/lib/kvorum --secret-file /etc/kvorum.secret \\
    --initial-cluster n1=10.0.0.1:7201,n2=10.0.0.2:7201,n3=10.0.0.3:7201

While they run, a fourth machine joins, and a fifth replaces n2:
  kvorum start --name n4 --data-dir /var/lib/kvorum --secret-file /etc/kvorum.secret \\
    --listen 10.0.0.4:7201 --join 10.0.0.1:7201,10.0.0.3:7201
  kvorum start --name n5 --data-dir /var/lib/kvorum --secret-file /etc/kvorum.secret \\
    --listen 10.0.0.5:7201 --join 10.0.0.1:7201,10.0.0.3:7201 --replace n2

Every option is also an environment variable, and a key of the config file in camel case:
  {"name": "n1", "dataDir": "/var/lib/kvorum", "electionTimeout": "2s"}
Flags take precedence over the environment, and the environment over the file. The log names each overridden value.

When the node has a leader and has caught up, it prints one line on standard output. With -o json, that line has
"event":"ready", name, id, clusterId, url, address and pid. A node never waits for the reader of its log: after 1 MiB
without a reader, lines are dropped and counted. Without a terminal, it ignores SIGHUP. A second signal within a
second is ignored too, because a Ctrl-C often arrives twice.`,
  run: async (invocation) => {
    const [argument] = invocation.args;
    if (argument !== undefined) throw new UsageError(`unexpected argument "${argument}"`);
    return await runNode(invocation);
  },
};

async function runNode(invocation: Invocation<typeof OPTIONS>): Promise<ExitCode> {
  const { values, given, overridden, saveCodeCache } = invocation;
  const options = nodeOptions(values);
  limitYoungGeneration();
  tolerateFullHeap();
  const { refuseHiddenDirectory, refuseNestedDirectory } = await import('../start/nested-directory.ts');
  if (values.dataDir !== undefined) {
    refuseNestedDirectory(values.dataDir);
    refuseHiddenDirectory(values.dataDir, given.get('dataDir')!, overridden);
  }
  const { createLogger } = await import('./log.ts');
  const { askWhenStdinEnds, listenForStop } = await import('../process/shutdown.ts');
  const format = values.logFormat ?? (process.stderr.isTTY ? 'text' : 'json');
  const nodeLogger = createLogger({ level: values.logLevel, format });
  const logger = nodeLogger.child({ node: options.name });
  for (const { key, shown } of overridden) logger.warn({}, `option ignored: ${given.get(key)} overrides ${shown}`);
  for (const [key, variable] of Object.entries({ secretFile: 'KVORUM_SECRET', httpTokenFile: 'KVORUM_HTTP_TOKEN' })) {
    if (!given.has(key) || readVariable(process.env, variable) === undefined) continue;
    logger.warn({}, `option ignored: ${given.get(key)} overrides ${variable}`);
  }
  for (const file of [values.secretFile, values.httpTokenFile, values.joinTokenFile, values.tlsKey]) {
    if (file === undefined) continue;
    refusePublicFile(file);
    const warning = openToOthers(file);
    if (warning !== null) logger.warn({}, warning);
  }

  const controller = new AbortController();
  const asked = new Promise<string>((resolve) => {
    const ask = listenForStop({
      stop: (reason) => {
        logger.info({ reason }, 'stopping');
        controller.abort(new Error(`stopped by ${reason}`));
        resolve(reason);
      },
      force: (reason) => {
        logger.error({ reason }, 'exit forced by a second signal');
        process.exit(EXIT.failure);
      },
      ignore: (signal) => logger.info({ signal }, 'signal ignored: the node has no terminal and nothing to reload'),
    });
    if (values.stopOnStdinEnd) askWhenStdinEnds(ask);
  });
  const crash = (error: unknown): void => {
    logger.error({ err: error }, 'uncaught error');
    reportError(error, { stack: true });
    process.exit(EXIT.failure);
  };
  process.on('uncaughtException', crash).on('unhandledRejection', crash);
  if (values.startedFile !== undefined) writeWhenStarted(values.startedFile, logger);

  const { startNode } = await import('../../src/index.ts');
  let node: KvorumNode;
  try {
    const tracer = registeredTracer();
    node = await startNode({ ...options, logger: nodeLogger, signal: controller.signal, tracer });
  } catch (error) {
    if (controller.signal.aborted) return EXIT.ok;
    throw explainTiming(error, given);
  }
  // Written now, because a node that is killed writes nothing at its exit. Costs time only if there
  // is new code.
  module.flushCompileCache();
  limitOldGeneration();
  whenReady(node, controller.signal, () => {
    if (saveCodeCache !== undefined) withOriginalFlags(saveCodeCache);
    announce(node, values);
  });
  const end = await Promise.race([asked, node.failed]);
  if (typeof end !== 'string') {
    logger.error({ err: end }, 'node failed');
    reportError(end, { stack: values.logLevel === 'debug', advice: true });
    return exitCodeOfNode(end, 'running');
  }
  await node.close({ drainTimeoutMs: values.drainTimeout });
  logger.info({}, 'stopped');
  return EXIT.ok;
}

/**
 * Rewrites an error about timing options that do not fit together. The node calls them by the names
 * of `startNode()`, and does not know their sources.
 */
export function explainTiming(error: unknown, given: ReadonlyMap<string, string>): unknown {
  if (!KvorumError.is(error, 'ERR_CONFIG') || error.details['option'] !== 'timing') return error;
  const sources: string[] = [];
  const rule = error.message.replaceAll(/timing\.(\w+)Ms/gu, (_, key: 'heartbeat' | 'electionTimeout' | 'tick') => {
    const source = given.get(key);
    if (source === undefined) return `${flagName(key)} (default ${OPTIONS[key].shown})`;
    sources.push(source);
    return flagName(key);
  });
  return new KvorumError('ERR_CONFIG', `${sources.join(', ')} cannot be used: ${rule}`, { cause: error });
}

/** Options of a node that have no flag. */
type WithoutFlag = 'logger' | 'tracer' | 'registry' | 'signal' | 'gossip';
/** A new option of a node must be set in `nodeOptions`, or be named above. */
type Complete<Given> = keyof NodeOptions extends keyof Given | WithoutFlag ? Given : never;

/** @throws KvorumError ERR_CONFIG */
export function nodeOptions(values: StartValues, environment = process.env): NodeOptions {
  const { initialCluster, name = values.voters === undefined || values.join === undefined ? 'n1' : undefined } = values;
  const isFirst = initialCluster !== undefined && name !== undefined && Object.hasOwn(initialCluster, name);
  if (initialCluster !== undefined && !isFirst && values.join === undefined) {
    throw new UsageError(
      `--initial-cluster does not name this node, ${name} (see --name); to join it, give --join too`,
    );
  }
  const secret = changing(values.secretFile, (file) => readSecret(file, environment));
  if (secret === undefined && isFirst && values.replace === undefined && Object.keys(initialCluster).length > 1) {
    throw new UsageError('a cluster of several members needs a secret: --secret-file FILE or KVORUM_SECRET');
  }
  const token = changing(values.httpTokenFile, (file) => readTokens(file, environment), TOKEN_LOOK_MS);
  const tls = tlsOptions(values);
  if (values.http === 'off' && tls === undefined && values.httpAdvertise !== undefined) {
    throw new UsageError('--http-advertise needs the HTTP API, which is off');
  }
  const options = {
    name,
    ...defined({
      dataDir: values.dataDir,
      listen: values.listen === undefined ? undefined : showHostPort(values.listen),
      initialCluster,
      secret,
      initialPolicy: values.initialPolicy === undefined ? undefined : readPolicy(values.initialPolicy),
      metadata: values.metadata,
      auditLog: values.auditLog,
      audit: values.audit,
      keepLead: values.keepLead || undefined,
    }),
    ...joinOptions(values, environment),
    ...backupOptions(values),
    http: values.http === 'off' && tls === undefined ? false : httpOptions(values, tls, token),
    limits: defined<Partial<Limits>>({
      memoryBudgetBytes: values.memoryBudget,
      maxKeyBytes: values.maxKeyBytes,
      maxValueBytes: values.maxValueBytes,
      maxUncommittedBytes: values.maxUncommittedBytes,
      maxOverlayBytes: values.maxOverlayBytes,
      maxPending: values.maxPending,
      logKeepBytes: values.logKeepBytes,
    }),
    store: defined<Partial<StoreOptions>>({
      keepRevisions: values.keepRevisions,
      keepVersions: values.keepVersions,
      keepMs: values.keepHistory,
      quotaBytes: values.quota,
    }),
    timing: defined<Partial<Timing>>({
      tickMs: values.tick,
      heartbeatMs: values.heartbeat,
      electionTimeoutMs: values.electionTimeout,
      crashHintMs: values.crashHint,
    }),
  } satisfies NodeOptions;
  return options satisfies Complete<typeof options>;
}

/**
 * Returns the content of a file as it is at each call, so that it can be replaced while the node
 * runs. Without a file: the value from the environment.
 */
function changing<T>(
  file: string | undefined,
  read: (file: string | undefined) => T | undefined,
  everyMs?: number,
): T | (() => T) | undefined {
  // A given file always has a value.
  return file === undefined ? read(undefined) : readChanging(file, () => read(file) as T, everyMs);
}

/** The node checks the content. */
function readPolicy(file: string): object {
  try {
    return parseJsonFile(readFileSync(file)) as object;
  } catch (error) {
    throw new KvorumError('ERR_CONFIG', `--initial-policy: ${file}: ${messageOf(error)}`, { cause: error });
  }
}

function tlsOptions({ https, tlsCert, tlsKey, tlsClientCa }: StartValues): HttpOptions['tls'] {
  if (https === undefined) {
    if (tlsClientCa !== undefined) throw new UsageError('--tls-client-ca needs --https, which is missing');
    if (tlsCert === undefined && tlsKey === undefined) return undefined;
    throw new UsageError('--tls-cert and --tls-key need --https, which is missing');
  }
  if (tlsCert === undefined || tlsKey === undefined) throw new UsageError('--https needs --tls-cert and --tls-key');
  return { host: https.host, port: https.port, certFile: tlsCert, keyFile: tlsKey, clientCaFile: tlsClientCa };
}

function httpOptions(values: StartValues, tls: HttpOptions['tls'], token: HttpOptions['token']): HttpOptions {
  return {
    ...(values.http === 'off' ? { plain: false } : { host: values.http.host, port: values.http.port }),
    ...defined({
      tls,
      token,
      advertise: values.httpAdvertise,
      corsOrigin: values.corsOrigin,
      hostNames: values.httpHost,
      cells: values.cells,
      console: values.console === undefined ? undefined : values.console === 'on',
      maxInflightRequests: values.maxInflightRequests,
      watchProgressMs: values.watchProgress,
    }),
  };
}

/** Removes undefined members. An absent option and an undefined option differ for a node. */
function defined<T extends object>(options: { readonly [K in keyof T]: T[K] | undefined }): T {
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined)) as T;
}

function writeWhenStarted(file: string, logger: Logger): void {
  PEER_PORT_OPENED.subscribe(() => {
    try {
      writeFileSync(file, `${process.pid}\n`);
    } catch (error) {
      logger.warn({}, `--started-file not written: ${messageOf(error)}`);
    }
  });
}

/** Calls back when the node knows a leader and has caught up. */
function whenReady(node: KvorumNode, signal: AbortSignal, callback: () => void): void {
  const timer = setInterval(() => {
    if (signal.aborted) clearInterval(timer);
    if (signal.aborted || !node.readiness().ready) return;
    clearInterval(timer);
    callback();
  }, READY_POLL_MS);
}

function announce({ name, id, clusterId, url, address }: KvorumNode, { output }: StartValues): void {
  console.log(
    output === 'json'
      ? JSON.stringify({ event: 'ready', name, id, clusterId, url, address, pid: process.pid })
      : `${name} is ready: ${url ?? 'no HTTP API'} (peers ${address}, pid ${process.pid})`,
  );
}
