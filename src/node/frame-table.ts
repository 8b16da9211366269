/**
 * The frames between members on the `client` channel: for each kind its handler, and the least
 * version of the protocol that has it. A node closes the link for a kind that it does not know, so
 * Messenger sends no frame to a peer with an older protocol.
 */
import { KvorumError } from '../errors.ts';
import type { NodeId } from '../raft/types.ts';
import { isMember, type JoinedNode } from './joined-node.ts';
import { FRAME } from './peers/frame-kinds.ts';
import { decodeAnswers, decodePlaces, decodePropose, decodeStored } from './replica/forwarding.ts';

/** Throws ERR_INVALID_ARGUMENT for a malformed frame. `bytes` begins with the kind. */
type Handler = (node: JoinedNode, from: NodeId, bytes: Uint8Array) => void;

type FrameRow = readonly [leastProtocol: number, handler: Handler];

/** Kinds that peer-dispatcher.ts routes itself, since they also arrive before a node has joined. */
type EarlyKind = 'requests' | 'answers' | 'joined' | 'clock' | 'pledge';

const TABLE: Readonly<Record<Exclude<keyof typeof FRAME, EarlyKind>, FrameRow>> = {
  propose: [5, ({ replica }, from, bytes) => replica.proposeFrame(from, decodePropose(bytes))],
  proposeResult: [5, ({ replica }, from, bytes) => replica.resultFrame(from, decodeAnswers(bytes))],
  transfer: [5, ({ transfer }, from, bytes) => transfer.requestFrame(from, bytes)],
  transferResult: [5, ({ transfer }, from, bytes) => transfer.resultFrame(from, bytes)],
  stored: [5, ({ ackedIndexes }, from, bytes) => ackedIndexes.stored(from, decodeStored(bytes))],
  memberCall: [5, ({ members }, from, bytes) => members.callFrame(from, bytes)],
  memberResult: [5, ({ members }, from, bytes) => members.resultFrame(from, bytes)],
  join: [5, ({ members }, from, bytes) => members.joinFrame(from, bytes)],
  copy: [5, ({ copies }, _from, bytes) => copies.frame(bytes)],
  secret: [5, ({ replica, secrets }, from, bytes) => secrets.frame(isMember(replica, from), bytes)],
  stats: [5, ({ inspector }, from, bytes) => inspector.exchange.frame(from, bytes)],
  digest: [5, ({ comparison }, from, bytes) => comparison.frame(from, bytes)],
  shardLoads: [5, ({ inspector }, from, bytes) => inspector.shardLoads.frame(from, bytes)],
  trust: [5, ({ repairer }, from, bytes) => repairer.frame(from, bytes)],
  hosts: [5, ({ hosts }, from, bytes) => hosts.frame(from, bytes)],
  vitals: [5, ({ health }, from, bytes) => health.frame(from, bytes)],
  votes: [5, ({ members }, from, bytes) => members.voteFrame(from, bytes)],
  places: [5, ({ replica }, from, bytes) => replica.placesFrame(from, decodePlaces(bytes))],
};

const ROWS: ReadonlyMap<number | undefined, FrameRow> = new Map(
  Object.entries(TABLE).map(([name, row]) => [FRAME[name as keyof typeof TABLE], row]),
);

/** Throws ERR_INVALID_ARGUMENT for a frame that is malformed, or of an unknown kind. */
export function handleFrame(node: JoinedNode, from: NodeId, bytes: Uint8Array): void {
  const [, handler] = rowOf(bytes[0]);
  handler(node, from, bytes);
}

export function leastProtocolOf(kind: number): number {
  const [leastProtocol] = rowOf(kind);
  return leastProtocol;
}

function rowOf(kind: number | undefined): FrameRow {
  const row = ROWS.get(kind);
  if (row !== undefined) return row;
  throw new KvorumError('ERR_INVALID_ARGUMENT', `a client frame of unknown kind ${kind ?? 'none'}`);
}
