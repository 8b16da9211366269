/** Audit trail: the events that operators must be able to trace to a caller. */
import type { ErrorCode } from '../errors.ts';

/** Event in the audit log. Never has a value, a token or a secret. */
export interface AuditEvent {
  /** Call of the node, such as `put` or `locks.break`, or what else has happened. */
  readonly call: string;
  readonly outcome?: 'ok' | ErrorCode;
  /** The change may have been made although the call has failed. */
  readonly effect?: 'unknown';
  /** Number of further refusals since the last such line, for which there are no other lines. */
  readonly repeated?: number;
  /** Caller, permission and key of a refused call. */
  readonly reason?: string;
  /** Revision of a change; null without one. */
  readonly revision?: number | null;
  /** The caller has repeated a change that an earlier event has. */
  readonly replayed?: true;
  /** Null: nothing restricts the caller. */
  readonly principal?: string | null;
  readonly tokenId?: string | null;
  /** IP address of the caller. */
  readonly address?: string | null;
  /** Id of the HTTP request. */
  readonly requestId?: string;
  /** Name that a `kvorum://` client or an agent has given itself. */
  readonly client?: string;
  /** Key, range, name or id that the call is about. */
  readonly [subject: string]: unknown;
}

export interface AuditTrail {
  /** Every write is recorded, too. */
  readonly hasWrites: boolean;
  /** Number of events that could not be recorded. */
  readonly lost: number;
  record(event: AuditEvent): void;
  /** Resolves when all events are recorded or lost. */
  flushed(): Promise<void>;
}

/** Returns null if the node has no audit log. */
export function auditOf(node: object): AuditTrail | null {
  return 'audit' in node ? (node.audit as AuditTrail | null) : null;
}
