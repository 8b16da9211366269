/** Interface through which the calls of other protocols on the HTTP port enter a node. */
import type { NodeAccess } from './access.ts';
import type { AuditTrail } from './audit.ts';
import type { KvorumNode, Logger } from './kvorum-node.ts';

export interface ApiGate {
  /** Checks each call against the access policy, and records it in the audit log. */
  readonly node: KvorumNode;
  /** Null on an agent, which passes calls on to a member. */
  readonly access: NodeAccess | null;
  readonly audit: AuditTrail | null;
  readonly logger: Logger | null;
}
