/**
 * Platform of a node: time, randomness, disk, network and identity. `real-platform.ts` has those of
 * the machine. The simulator has its own, and runs all code above them unchanged.
 */
import type { PrivateKey } from '@libp2p/interface';
import type { Registry } from 'prom-client';
import type { createRaft } from '../../raft/raft.ts';
import type { OpenOptions, Store } from '../../storage/types.ts';
import type { Credential, Transport, TransportHandlers } from '../../transport/types.ts';
import type { AuditTrail } from '../../api/audit.ts';
import type { AuditLogOptions } from './audit/audit-log.ts';
import type { OpenRepository } from '../types/backup-place.ts';
import type { Environment } from './env.ts';
import type { Logger } from '../../api/kvorum-node.ts';

/** Returns an id that no earlier or later process has, nor one on a copy of the data directory. */
export function processId({ env, pid }: Pick<Platform, 'env' | 'pid'>): string {
  return `${pid} ${env.wallTime()} ${env.now()}`;
}

/** Slices on virtual time, in which work takes no time by itself. */
export interface Slicing {
  /** Work of one step. A small value cuts even small entries. */
  readonly stepWork: number;
  /** Time after which the next slice begins. */
  readonly sliceMs: number;
}

/** Task of the node of `kvorum found --if-needed`. */
export interface Resumption {
  /** Name of the final backup that the node has restored. Null: it has no data. */
  readonly backup: string | null;
  /** Without data: limit on the wait for a cluster that serves. */
  readonly timeoutMs?: number;
  /** Without data: the command has options for a restore, so it gives no order to an instance. */
  readonly restoresItself?: boolean;
}

export interface Platform {
  readonly env: Environment;
  /** Process id, shown in /v1/cluster. */
  readonly pid: number;
  /** Most clients on the peer port for which the process has files. Default: any number. */
  readonly maxClients?: number;
  /** Memory of the container or machine. Default: any amount. */
  readonly memoryLimitBytes?: number;
  /** Size of the heap for long-lived objects. Default: any size. */
  readonly heapBytes?: number | undefined;
  openStore(options: OpenOptions): Promise<Store>;
  /** Closes `former`, and gives its directory the data that `build` writes into an empty store. */
  replaceStore?(former: Store, directory: string, build: (store: Store) => Promise<void>): Promise<void>;
  createTransport(options: {
    readonly privateKey: PrivateKey;
    readonly listen: string;
    readonly credential: () => Credential;
    readonly wallTime: () => number;
    readonly logger: Logger;
    /** Aborts the start. */
    readonly signal: AbortSignal | undefined;
    readonly handlers: TransportHandlers;
  }): Promise<Transport>;
  /** Creates an Ed25519 key, for the first start of a node. */
  createKey(): Promise<PrivateKey>;
  /** Creates the Raft core. The simulator wraps it to observe it. */
  readonly createCore: typeof createRaft;
  /** Emits a process warning. Absent in the simulator, and for a node with a logger. */
  readonly warn?: ((text: string) => void) | undefined;
  /** Adds metrics of the machine. */
  readonly registerMetrics?: (registry: Registry, dataDir: string) => void;
  /** Whether the files of a directory are in memory only. Absent in the simulator. */
  readonly isInMemory?: (directory: string) => boolean;
  /** Opens the audit log of a node that has one. Absent in the simulator. */
  readonly openAuditLog?: (options: AuditLogOptions) => AuditTrail;
  /** Highest feature level that this node supports. Default: that of this version. */
  readonly featureLevel?: number;
  /** Set by `kvorum found` only: the node founds a cluster for the instances at `join`. */
  readonly isFounder?: boolean;
  /** Set by `kvorum found --if-needed` only. */
  readonly resumption?: Resumption | undefined;
  /** Replaces the folders and buckets of the option `backup`. Set by simulations only. */
  readonly openRepository?: OpenRepository;
  /** Set by the simulator only. */
  readonly slicing?: Slicing | undefined;
}
