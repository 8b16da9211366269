/** Refused peers in the audit log. */
import { ERRORS, type ErrorCode } from '../../errors.ts';
import type { PeerRefusal } from '../../transport/types.ts';
import type { AuditEvent } from '../../api/audit.ts';
import { isAgent, isClient } from './hello-fields.ts';

/** Returns null if the peer is only to come again later, or to ask another member. */
export function refusalEvent({ code, message, host, hello, credential }: PeerRefusal): AuditEvent | null {
  const outcome = code as ErrorCode;
  if (ERRORS[outcome].retryable) return null;
  const claims = credential?.type === 'accessToken' ? credential.claims : null;
  return {
    call: 'connect',
    outcome,
    reason: message,
    principal: claims?.name ?? null,
    tokenId: claims?.id ?? null,
    address: host,
    ...(hello !== null && { [isClient(hello) || isAgent(hello) ? 'client' : 'name']: hello.name }),
  };
}
