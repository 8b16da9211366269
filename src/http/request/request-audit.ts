/** Part of a request in the audit log. The calls that it makes are recorded by the node. */
import type { IncomingMessage } from 'node:http';

import { KvorumError } from '../../errors.ts';
import { hasRefusedCall } from '../../node/api/access/audited-call.ts';
import type { RequestOrigin } from '../../node/platform/caller.ts';
import type { Caller } from '../../api/access.ts';
import type { AuditTrail } from '../../api/audit.ts';

export function originOf({ socket }: Pick<IncomingMessage, 'socket'>, requestId: string): RequestOrigin {
  return { address: socket.remoteAddress ?? null, requestId };
}

/** Records a request that was refused before any call of the node, as with a wrong token. */
export function recordRefusal(
  audit: AuditTrail,
  error: unknown,
  {
    request,
    caller,
    origin,
  }: { readonly request: string; readonly caller: Caller | null; readonly origin: RequestOrigin },
): void {
  const isRefusal = KvorumError.is(error, 'ERR_UNAUTHENTICATED') || KvorumError.is(error, 'ERR_FORBIDDEN');
  if (!isRefusal || hasRefusedCall(origin)) return;
  const { name: principal = null, tokenId = null } = caller ?? {};
  const { code: outcome, message: reason } = error;
  audit.record({ call: 'request', outcome, reason, revision: null, principal, tokenId, ...origin, request });
}
