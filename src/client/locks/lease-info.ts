/** Reads the leases of any client. */
import { textOfByteKey } from '../bytes.ts';
import { asText } from '../calls/loose-values.ts';
import type { ClientContext } from '../client-context.ts';
import type { CallOptions } from '../options.ts';
import type { LeaseInfo } from '../transport/api.ts';

export async function readLease(context: ClientContext, id: string, options: CallOptions): Promise<LeaseInfo> {
  return withTextKeys(
    await context.run('read', options, (transport, attempt) => transport.leaseGet(asText(id), attempt)),
  );
}

export async function listLeases(
  context: ClientContext,
  options: CallOptions & { readonly after?: string },
): Promise<readonly LeaseInfo[]> {
  const { after = null } = options;
  const leases = await context.run('read', options, (transport, attempt) => transport.leaseList(after, attempt));
  return leases.map(withTextKeys);
}

function withTextKeys(lease: LeaseInfo): LeaseInfo {
  return { ...lease, keys: lease.keys.map((key) => textOfByteKey(key) ?? '') };
}
