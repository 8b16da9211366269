/**
 * Gossip messages as frames on the transport's `ping` and `gossip` channels: one version byte, then
 * a msgpack array. The frame does not name its sender, which noise has authenticated.
 */
import { parseGossipMessage, toWire, type GossipMessage, type GossipRefusal } from '../../gossip/index.ts';
import { pack, unpackPlain } from '../../base/msgpack.ts';
import { DEFAULT_LIMITS } from '../../transport/limits.ts';

const VERSION = 1;

/**
 * Encodes a message as one frame, or as several if a part of a table exceeds the size of a frame.
 */
export function encodeGossip(message: GossipMessage, maxBytes = DEFAULT_LIMITS.maxFrameBytes.gossip): Uint8Array[][] {
  const body = pack(toWire(message));
  if (1 + body.length <= maxBytes || message.type !== 'sync' || message.updates.length < 2) {
    return [[Uint8Array.of(VERSION), body]];
  }
  const { answer, updates } = message;
  const half = updates.length >> 1;
  return [
    ...encodeGossip({ type: 'sync', answer: false, updates: updates.slice(0, half) }, maxBytes),
    ...encodeGossip({ type: 'sync', answer, updates: updates.slice(half) }, maxBytes),
  ];
}

/**
 * Returns null for a malformed message, after calling `onRefused` with the reason. Never throws.
 */
export function decodeGossip(frame: Uint8Array, onRefused: (reason: GossipRefusal) => void): GossipMessage | null {
  const fields = frame[0] === VERSION ? unpackPlain(frame, 1) : null;
  if (fields === null) {
    onRefused('malformed');
    return null;
  }
  return parseGossipMessage(fields, onRefused);
}
