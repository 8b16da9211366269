/**
 * Members that this node remembers over a restart, to find them again when all its contacts have
 * moved: the last signed update of each. Stored in the node's records, unsynced, every few seconds
 * at most: losing the newest part only means fewer contacts. A remembered member is only an address
 * to try: it may have died long ago.
 */
import { LIMITS, type AliveUpdate, type GossipMessage, type Member, type MemberState } from '../../gossip/index.ts';
import type { Store } from '../../storage/types.ts';
import { decodeGossip, encodeGossip } from './frames.ts';

const RECORD = 'gossip/members';

/** About 100 KiB at the usual size of an update. */
export const MAX_REMEMBERED = 256;

const ORDER: Readonly<Record<MemberState, number>> = { alive: 0, suspect: 1, dead: 2, left: 3 };

/**
 * Loads the updates. Damaged ones are left out: they were unsynced, and the members will repeat
 * them.
 */
export function loadRemembered(store: Store): AliveUpdate[] {
  const stored = store.node.get(RECORD);
  const known: AliveUpdate[] = [];
  for (const frame of Array.isArray(stored) ? (stored as unknown[]) : []) {
    if (!(frame instanceof Uint8Array)) continue;
    const message: GossipMessage | null = decodeGossip(frame, () => undefined);
    if (message?.type !== 'sync') continue;
    for (const update of message.updates) if (update.kind === 'alive') known.push(update);
  }
  return known.slice(0, MAX_REMEMBERED);
}

/**
 * Stages the members for the next commit: living ones first, `former` ones last, and none that has
 * left. Within a state, members with a replica go before agents.
 */
export function stageRemembered(store: Store, members: readonly Member[], former: readonly AliveUpdate[]): void {
  const updates = members
    .filter(({ state }) => state !== 'left')
    .toSorted((a, b) => ORDER[a.state] - ORDER[b.state] || Number(a.role === 'agent') - Number(b.role === 'agent'))
    .map(({ update }) => update)
    .concat(former)
    .slice(0, MAX_REMEMBERED);
  const frames: Uint8Array[] = [];
  for (let at = 0; at < updates.length; at += LIMITS.syncStatements) {
    const part = updates.slice(at, at + LIMITS.syncStatements);
    for (const parts of encodeGossip({ type: 'sync', answer: false, updates: part })) {
      frames.push(Uint8Array.from(Buffer.concat(parts)));
    }
  }
  store.node.set(RECORD, frames);
}
