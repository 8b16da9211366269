/** Members of the cluster, and their health. */
import { UNMEASURED } from '../api/members.ts';
import type { MemberInfo, UpgradeAnswer } from './transport/api.ts';
import type { ClientContext } from './client-context.ts';
import type { CallOptions } from './options.ts';
import { observe, type ObserveOptions, type Subscription } from './calls/subscription.ts';
import { CALL, checkCalls, OBSERVE } from './calls/unknown-options.ts';

/** Members of the cluster: `client.members`. */
export class Members {
  readonly #context: ClientContext;

  constructor(context: ClientContext) {
    this.#context = context;
  }

  /** Lists the members and agents, as the responding node knows them. Works without a quorum. */
  list(options: Omit<CallOptions, 'once'> = {}): Promise<readonly MemberInfo[]> {
    return this.#context.run('read', options, (transport, attempt) => transport.members(attempt));
  }

  /**
   * Finishes an upgrade: raises the feature level of the cluster to the highest that its members
   * support. From then on no member can go back to an older version. Rejects with ERR_FEATURE_LEVEL
   * while a member does not support it or cannot be reached; the message names each. May be
   * repeated.
   */
  upgrade(options: Omit<CallOptions, 'once'> = {}): Promise<UpgradeAnswer> {
    return this.#context.run('idempotent', options, (transport, attempt) => transport.upgrade(attempt));
  }

  /**
   * Watches the member list. The iteration gives the whole list first, and again when a member
   * joins, leaves, or changes its health or metadata. Several changes in quick succession may be
   * merged into the last. If a node fails, the watch continues at another node.
   *
   * @example
   * for await (const members of client.members.watch({ signal })) {
   *   console.log(members.filter(({ health }) => health !== 'alive').map(({ name }) => name));
   * }
   */
  watch(options: ObserveOptions = {}): Subscription<readonly MemberInfo[]> {
    return observe(
      this.#context,
      options,
      (transport, idleMs, attempt) => transport.membersWatch({ idleMs }, attempt),
      (list) => list.map((member) => ({ ...member, ...UNMEASURED })),
    );
  }
}

checkCalls(Members.prototype, { list: [0, CALL], upgrade: [0, CALL], watch: [0, OBSERVE, 'sync'] });
