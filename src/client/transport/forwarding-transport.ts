/** Transport in front of another one, with a step before each call. */
import type { ClientTransport } from './api.ts';

const METHODS = [
  'call',
  'put',
  'get',
  'delete',
  'deleteRange',
  'list',
  'txn',
  'compact',
  'watch',
  'cluster',
  'members',
  'membersWatch',
  'upgrade',
  'leaseGet',
  'leaseList',
  'lockList',
  'electionObserve',
  'shardsCreate',
  'shardsConfigure',
  'shardsDelete',
  'shardsList',
  'shardsGet',
  'shardsWatch',
  'shardsJoin',
  'shardsSync',
  'shardsLeave',
  'shardsMove',
] as const;

export type CallName = Exclude<keyof ClientTransport, 'endpoint' | 'servedBy' | 'announce' | 'close'>;
/** `never` if a call is missing in METHODS, which then fails to compile. */
type Complete = CallName extends (typeof METHODS)[number] ? readonly CallName[] : never;

/** Makes the call on the transport behind. */
export type Forward = (transport: ClientTransport) => Promise<unknown>;

type Calls = Readonly<Record<string, (...args: readonly unknown[]) => Promise<unknown>>>;

export interface Forwarding extends Pick<ClientTransport, 'endpoint' | 'close'> {
  readonly servedBy: () => string | null;
  /** `name`: that of the method, or of the regular call. */
  readonly call: (name: string, forward: Forward) => Promise<unknown>;
}

/** Name of a regular call in spans, such as `lockAcquire`. Dashboards rely on these names. */
export function regularCallName(group: string, method: string): string {
  // The client offers `break` and `breakHolder` as one method.
  const verb = method === 'breakHolder' ? 'break' : method;
  return group.slice(0, -1) + verb.charAt(0).toUpperCase() + verb.slice(1);
}

export function forwardingTransport({ endpoint, close, servedBy, call }: Forwarding): ClientTransport {
  const transport: Record<string, unknown> = { endpoint, close };
  for (const name of METHODS satisfies Complete) {
    transport[name] = (...args: readonly unknown[]): Promise<unknown> =>
      call(name === 'call' ? regularCallName(args[0] as string, args[1] as string) : name, (to) =>
        (to as unknown as Calls)[name]!(...args),
      );
  }
  Object.defineProperty(transport, 'servedBy', { get: servedBy });
  return transport as unknown as ClientTransport;
}
