/**
 * PeerRuntime: a process on the peer network, with its store, identity, credentials, addresses,
 * transport and links. A node with a replica and an agent are both built on it.
 */
import { Budget } from '../../base/budget.ts';
import { KvorumError } from '../../errors.ts';
import type { Store } from '../../storage/types.ts';
import { FEATURE_LEVEL } from '../../machine/feature-level.ts';
import { PROTOCOL_RANGE } from '../../transport/handshake/protocol-range.ts';
import type { Hello, PeerRefusal, Transport, TransportHandlers } from '../../transport/types.ts';
import { NodeAddresses } from '../identity/addresses.ts';
import { Credentials } from '../identity/credentials.ts';
import type { Environment } from '../platform/env.ts';
import { openIdentity, type Identity } from '../identity/identity.ts';
import { budgetWarning } from '../platform/machine/default-budget.ts';
import { ownName } from '../identity/own-record.ts';
import { withName, type ResolvedOptions } from '../options/options.ts';
import { processId, type Platform } from '../platform/platform.ts';
import type { AuditTrail } from '../../api/audit.ts';
import { nodeClosed } from '../types/node-closed.ts';
import type { NodeServer } from '../types/server.ts';
import { ownVersions } from '../types/versions.ts';
import { ClusterClock } from './cluster-clock.ts';
import { LinkPool, type LinkPoolOptions } from './links.ts';
import type { NodeContext } from './node-context.ts';
import { refusalEvent } from './refused-peer.ts';
import { receivesSecret } from './secret-updates.ts';
import { StartWaits } from './start-waits.ts';

export class PeerRuntime {
  readonly options: ResolvedOptions;
  readonly platform: Platform;
  readonly store: Store;
  readonly identity: Identity;
  /** Id of this process, other than that of any process before or after it. */
  readonly process: string;
  readonly credentials: Credentials;
  readonly addresses: NodeAddresses;
  readonly audit: AuditTrail | null;
  readonly clock: ClusterClock;
  readonly budget: Budget;
  readonly waits: StartWaits;
  /** The HTTP API, once it is served. */
  server: NodeServer | null = null;
  #transport: Transport | null = null;
  #links: LinkPool | null = null;
  #closed: Promise<void> | null = null;

  /**
   * Opens the store with `openStore`, and reads or creates the identity. Rejects with ERR_CONFIG,
   * ERR_DATA_DIR_IN_USE, ERR_DATA_DIR_FOREIGN, ERR_DATA_VERSION or ERR_CORRUPT, and the store is
   * closed then. `former`: the runtime before a readmission, whose parts for callers stay.
   */
  static async open(
    options: ResolvedOptions,
    platform: Platform,
    openStore: () => Promise<Store> = () =>
      platform.openStore({
        directory: options.dataDir,
        outlivesState: true,
        log: (message) => options.logger.warn({ node: options.name }, message),
      }),
    former?: PeerRuntime,
  ): Promise<PeerRuntime> {
    const store = await openStore();
    try {
      const process = processId(platform);
      const identity = await openIdentity(store, () => platform.createKey(), process);
      const named = options.derivesName ? withName(options, ownName(store, identity)) : options;
      return new PeerRuntime(named, platform, store, identity, process, former);
    } catch (error) {
      await store.close();
      throw error;
    }
  }

  private constructor(
    options: ResolvedOptions,
    platform: Platform,
    store: Store,
    identity: Identity,
    process: string,
    former: PeerRuntime | undefined,
  ) {
    this.options = options;
    this.platform = platform;
    this.store = store;
    this.identity = identity;
    this.process = process;
    this.clock = new ClusterClock(platform.env, () => this.transport);
    this.budget = former?.budget ?? new Budget(options.limits.memoryBudgetBytes, platform.env);
    this.waits = former?.waits ?? new StartWaits(options, platform);
    this.credentials = new Credentials(store, options);
    this.addresses = new NodeAddresses(options, store);
    this.credentials.onRead(() => this.audit?.record({ call: 'reloadSecret' }));
    if (former !== undefined) {
      this.audit = former.audit;
      this.server = former.server;
      return;
    }
    const { auditLog, logger, name } = options;
    const warning = budgetWarning(this.budget.bytes, platform.memoryLimitBytes ?? Infinity);
    if (warning !== null) logger.warn({ node: name }, warning);
    this.audit = auditLog === null ? null : (platform.openAuditLog?.({ ...auditLog, node: name, logger }) ?? null);
    platform.registerMetrics?.(options.registry, options.dataDir);
  }

  get env(): Environment {
    return this.platform.env;
  }

  /** The peer port. Used only once it is open. */
  get transport(): Transport {
    return this.#transport!;
  }

  get links(): LinkPool {
    return this.#links!;
  }

  /** Address of the peer port; '' until it is open. */
  get address(): string {
    return this.#transport?.address ?? '';
  }

  /** URL of the HTTP API as it listens. */
  get url(): string | null {
    return this.server?.url ?? null;
  }

  /** URL of the HTTP API for others; '' for none. */
  get http(): string {
    return this.addresses.http(this.url);
  }

  /** URL of the HTTP API for others that use TLS; '' for none. */
  get https(): string {
    return this.addresses.https(this.server?.secureUrl ?? null);
  }

  /** Highest feature level that this node supports. */
  get supportedLevel(): number {
    return this.platform.featureLevel ?? FEATURE_LEVEL;
  }

  /**
   * Opens the peer port. Waits until the name in its address resolves. Rejects with
   * ERR_ADDRESS_IN_USE, or with ERR_CONFIG if this machine lacks the address.
   */
  async listen(handlers: TransportHandlers, links: Omit<LinkPoolOptions, 'env' | 'transport'>): Promise<void> {
    const { logger, signal } = this.options;
    const transport = await this.addresses.listen(async (listen) => {
      this.waits.current = `waiting until the host of ${listen} resolves. If it is mistyped, correct listen`;
      const opened = await this.platform.createTransport({
        listen,
        privateKey: this.identity.privateKey,
        credential: () => this.credentials.current(),
        wallTime: () => this.clock.now(),
        logger,
        signal,
        handlers: {
          ...handlers,
          refused: (refusal) => this.#recordRefusal(refusal),
          dialled: (address, id, failure) => {
            handlers.dialled?.(address, id, failure);
            this.#links?.dialled(address, failure);
          },
        },
      });
      if (this.#closed === null) return opened;
      await opened.close();
      throw new KvorumError('ERR_CLOSED', 'the node was closed while it opened its peer port');
    });
    this.#transport = transport;
    this.waits.current = null;
    this.#links = new LinkPool({ env: this.env, transport, ...links });
  }

  #recordRefusal(refusal: PeerRefusal): void {
    const event = this.audit === null ? null : refusalEvent(refusal);
    if (event !== null) this.audit!.record(event);
  }

  /** Closes the links and the peer port, also while the port is being opened. */
  closePort(): Promise<void> {
    if (this.#closed === null) this.#links?.close();
    return (this.#closed ??= this.#transport?.close() ?? Promise.resolve());
  }

  /** As `closePort`, for good: it also ends the waits of callers, and flushes the audit log. */
  async closePeers(): Promise<void> {
    this.budget.close(nodeClosed());
    await this.closePort();
    await this.audit?.flushed();
  }

  /** First message to a peer. `extra` adds to the versions and the process id. */
  hello(clusterId: string | null, extra: Readonly<Record<string, unknown>>): Hello {
    const { id, peerId, bootEpoch } = this.identity;
    return {
      clusterId,
      id,
      name: this.options.name,
      peerId,
      bootEpoch,
      address: this.addresses.advertised,
      http: this.http,
      pid: this.platform.pid,
      protocol: PROTOCOL_RANGE[0],
      extra: {
        ...ownVersions(this.supportedLevel),
        ...receivesSecret(this.credentials),
        ...this.clock.hello,
        process: this.process,
        ...(this.platform.heapBytes !== undefined && { heapBytes: this.platform.heapBytes }),
        ...(this.https !== '' && { https: this.https }),
        ...extra,
      },
    };
  }

  context(clusterId: string, staged: () => void): NodeContext {
    const { env, identity, store, transport, links } = this;
    const { name, logger } = this.options;
    return {
      env,
      identity,
      name,
      clusterId,
      logger,
      store,
      transport,
      links,
      staged,
      address: () => this.addresses.advertised,
      http: () => this.http,
    };
  }
}
