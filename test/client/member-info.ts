/** A member, as a scripted node lists it. */
import type { MemberInfo } from '../../src/api/kvorum-node.ts';

export function member(name: string, change: Partial<MemberInfo> = {}): MemberInfo {
  return {
    id: name,
    name,
    peerId: name,
    role: 'voter',
    addresses: [`${name}:7201`],
    http: name,
    pid: 1,
    health: 'alive',
    matchIndex: 1,
    appliedIndex: null,
    metadata: null,
    incarnation: 1,
    version: null,
    featureLevel: null,
    protocols: null,
    ...change,
  };
}
