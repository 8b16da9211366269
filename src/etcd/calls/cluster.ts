/** Cluster service: lists, removes and promotes members. Agents are no members of etcd's kind. */
import type { KvorumNode, MemberInfo } from '../../api/kvorum-node.ts';
import { runAs } from '../../node/platform/caller.ts';
import { EtcdError, etcdError } from '../errors.ts';
import type { Call, Service } from '../handler.ts';
import type { MessageInit } from '../messages.ts';

export const clusterService: Service = () => ({
  async MemberList({ linearizable }, call) {
    const { node, timeoutMs } = call;
    // The range is empty, so the caller needs no permission for it.
    if (linearizable) await runAs(null, () => node.list({ start: '\0', end: '\0', countOnly: true, timeoutMs }));
    return memberList(call);
  },

  async MemberRemove({ ID }, call) {
    const member = findMember(call.node, ID);
    await call.node.members.remove(member.id, { timeoutMs: call.timeoutMs });
    // This node may not have applied the change yet.
    const { header, members } = memberList(call);
    return { header, members: members.filter((other) => other.ID !== ID) };
  },

  async MemberPromote({ ID }, call) {
    const { id, role } = findMember(call.node, ID);
    if (role !== 'learner') throw etcdError('memberNotLearner');
    await call.node.members.promote(id, { timeoutMs: call.timeoutMs });
    const { header, members } = memberList(call);
    return { header, members: members.map((member) => (member.ID === ID ? { ...member, isLearner: false } : member)) };
  },

  MemberAdd({ peerURLs }) {
    if (peerURLs.length === 0 || !peerURLs.every((url) => URL.canParse(url))) throw etcdError('badMemberUrls');
    const advice = 'start the new node with `kvorum start --join HOST:PORT`';
    throw new EtcdError('UNIMPLEMENTED', `kvorum: a node proves its identity when it joins: ${advice}`);
  },

  MemberUpdate({ ID }, call) {
    findMember(call.node, ID);
    const advice = 'restart it at its new address with `kvorum start --join HOST:PORT`';
    throw new EtcdError('UNIMPLEMENTED', `kvorum: a member announces its own address: ${advice}`);
  },
});

/** Returns the voters and learners that this node knows. */
export function membersOf(node: KvorumNode): readonly MemberInfo[] {
  return node.cluster().members.filter(({ role }) => role !== 'agent');
}

function findMember(node: KvorumNode, id: bigint): MemberInfo {
  const member = membersOf(node).find((candidate) => candidate.id === String(id));
  if (member === undefined) throw etcdError('memberNotFound');
  return member;
}

/** Clients replace their endpoints by these URLs, so a client with TLS never gets a plain port. */
function clientUrlsOf({ http, https }: Pick<MemberInfo, 'http' | 'https'>, isSecure: boolean): string[] {
  const url = isSecure ? (https ?? http) : http;
  return url === null || (isSecure && !url.startsWith('https://')) ? [] : [url];
}

function memberList(call: Call): { header: MessageInit<'ResponseHeader'>; members: MessageInit<'Member'>[] } {
  const members = membersOf(call.node).map(({ id, name, addresses, role, ...urls }) => ({
    ID: BigInt(id),
    name,
    // Clients parse these as URLs with the scheme of etcd's peers.
    peerURLs: addresses.map((address) => `http://${address}`),
    clientURLs: clientUrlsOf(urls, call.isSecure),
    isLearner: role === 'learner',
  }));
  // As in etcd, members are in the order of their ids, and this header has no revision.
  return { header: { ...call.header(), revision: 0 }, members: members.toSorted((a, b) => (a.ID < b.ID ? -1 : 1)) };
}
