import type { Store } from '../../storage/types.ts';
import type { Transport } from '../../transport/types.ts';
import type { Environment } from '../platform/env.ts';
import type { Identity } from '../identity/identity.ts';
import type { Logger } from '../../api/kvorum-node.ts';
import type { LinkPool } from './links.ts';

/** Common parts of a node or an agent that belongs to a cluster. */
export interface NodeContext {
  readonly env: Environment;
  readonly identity: Identity;
  readonly name: string;
  readonly clusterId: string;
  readonly logger: Logger;
  readonly store: Store;
  readonly transport: Transport;
  readonly links: LinkPool;
  /** How peers reach this node. */
  readonly address: () => string;
  /** URL of this node's HTTP API; '' for none. */
  readonly http: () => string;
  /** Something was staged for the next commit of the store, which need not be synced. */
  readonly staged: () => void;
}
