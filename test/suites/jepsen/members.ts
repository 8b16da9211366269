/**
 * Removes members and lets them return as new nodes, through the API and the command line, for
 * scenarios and nemeses.
 */
import { joinArguments } from '../../support/processes/join-arguments.ts';
import { until } from '../../../src/lab/until.ts';
import { emptyDirectory } from './faults/files.ts';
import { expectEnds, shimOf } from './faults/equipment.ts';
import { callNode } from './http-client.ts';
import type { Lab, LabNode } from '../../../src/lab/types.ts';

const CALL_DEADLINE_MS = 8000;
const REMOVED = 'ERR_MEMBER_REMOVED';

export interface MemberView {
  readonly name: string;
  readonly id: string;
  readonly role: string;
  readonly health: string;
}

/** Members as this node knows them; null if it does not answer. */
export async function membersAt(node: LabNode): Promise<readonly MemberView[] | null> {
  const answer = await callNode(node.url, { method: 'GET', path: '/v1/cluster', deadlineMs: 1000 });
  if (answer.type !== 'answer' || answer.status !== 200) return null;
  return (JSON.parse(answer.body.toString()) as { members: readonly MemberView[] }).members;
}

/** Sends one request. Returns the error code, `done`, or the reason why there was no answer. */
export async function askToRemove(asked: LabNode, name: string): Promise<string> {
  const path = `/v1/cluster/members/${name}?timeout=5s`;
  const answer = await callNode(asked.url, { method: 'DELETE', path, deadlineMs: CALL_DEADLINE_MS });
  if (answer.type !== 'answer') return answer.error;
  if (answer.status === 200) return 'done';
  return String((JSON.parse(answer.body.toString()) as { code?: string }).code);
}

/**
 * Retries on the other nodes until the member is removed, because they may be busy or without a
 * leader for a while. The removed node must then stop itself.
 */
export async function remove(lab: Lab, node: LabNode, timeoutMs: number): Promise<void> {
  expectEnds(node, [REMOVED]);
  await until(
    async () => {
      const others = lab.nodes.filter((other) => other !== node && other.alive && !other.paused);
      return others.length > 0 && (await askToRemove(lab.chance.pick(others), node.name)) === 'done';
    },
    { timeoutMs, what: `${node.name} is removed`, pollMs: 100 },
  );
}

/**
 * From its next start on the node is a new one with the old name and address, which joins through
 * the other nodes. The caller must empty its data directory. `replaces`: it replaces the member of
 * its name.
 */
export function becomeNew(lab: Lab, node: LabNode, { replaces }: { readonly replaces: boolean }): void {
  const join = lab.nodes.filter((other) => other !== node).map(({ peerAddress }) => peerAddress);
  const args = joinArguments(node.args, join, replaces ? node.name : null);
  node.args = args.includes('--advertise') ? args : [...args, '--advertise', node.peerAddress];
}

/** The node must be down. From its next start on it is a new node with an empty disk. */
export async function makeNew(lab: Lab, node: LabNode, options: { readonly replaces: boolean }): Promise<void> {
  emptyDirectory(node.dataDir);
  (await shimOf(lab, node))?.forget();
  becomeNew(lab, node, options);
  expectEnds(node, []);
}

/** Waits until every node that answers has it among its voters, under its current identity. */
export async function isVoterEverywhere(lab: Lab, node: LabNode, before: string | null): Promise<boolean> {
  const views = await Promise.all(lab.nodes.map(membersAt));
  return views.every((members) => {
    const member = members?.find(({ name }) => name === node.name);
    return member !== undefined && member.role === 'voter' && member.id !== before;
  });
}
