/** Restricts an embedded node to the permissions of a principal, for a part of its process. */
import { invalid } from '../../../errors.ts';
import { needName } from '../../../machine/access/needs.ts';
import { PRINCIPAL_NAME } from '../../../machine/access/policy.ts';
import { runAs } from '../../platform/caller.ts';
import { accessOf, type Caller } from '../../../api/access.ts';
import { buildGroups, GROUPS, makeCall, type AnyCall } from '../../../api/call-table.ts';
import type { KvorumNode } from '../../../api/kvorum-node.ts';
import { DIRECT_RULES } from './call-rules.ts';
import { guardNode } from './guarded-node.ts';

/** Throws ERR_INVALID_ARGUMENT for a name that no principal can have, and without a policy. */
export function restrictNode(node: KvorumNode, name: string): KvorumNode {
  const access = accessOf(node);
  if (typeof name !== 'string' || !PRINCIPAL_NAME.test(name)) {
    throw invalid(`as: ${JSON.stringify(name)} is no name of a principal, such as orders`);
  }
  if (access === null) throw invalid('as: only a member checks an access policy, and not in a worker thread (isolate)');
  const caller: Caller = { name, tokenId: null };
  const guarded = guardNode(node);
  const groups = buildGroups(
    GROUPS,
    (group, method) =>
      (...args) =>
        runAs(caller, () => makeCall(guarded, group, method, args)),
  );
  const direct = Object.keys(DIRECT_RULES).map((method): [string, AnyCall] => [
    method,
    (...args) => runAs(caller, () => makeCall(guarded, null, method, args)),
  ]);
  /** The DHT call of the owner, which announces instances of services. */
  const host: KvorumNode['dht']['host'] = async (service, ...rest) => {
    runAs(caller, () => access.check([needName('write', service)]));
    await node.dht.host(service, ...rest);
  };
  return { ...Object.fromEntries(direct), ...groups, name: node.name, dht: { ...groups.dht, host } } as KvorumNode;
}
