/**
 * Signs and verifies gossip and DHT records, and derives member ids from peer ids. Ed25519 with
 * node:crypto, synchronous: the peer id contains the public key, so no look-up is needed.
 */
import { createPrivateKey, createPublicKey, sign, verify, type KeyObject } from 'node:crypto';
import type { PrivateKey } from '@libp2p/interface';
import { peerIdFromString } from '@libp2p/peer-id';
import { invariant } from '../../errors.ts';
import type { MemberId, PeerId } from '../../gossip/index.ts';
import { memberId } from '../../transport/libp2p/peer-id.ts';

/** PKCS #8 and SPKI for Ed25519, up to the key (RFC 8410 §4 and §7). */
const PKCS8_PREFIX = Uint8Array.of(0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20);
const SPKI_PREFIX = Uint8Array.of(0x30, 0x2a, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 3, 0x21, 0);
const SEED_BYTES = 32;
const SIGNATURE_BYTES = 64;

/** Peers whose keys and ids are cached; each takes about 1 KiB. */
const MAX_PEERS = 4096;

interface PeerKey {
  readonly id: MemberId;
  readonly publicKey: Uint8Array;
  /** Created when it is first needed. */
  key: KeyObject | null;
}

export class Signatures {
  readonly #key: KeyObject;
  readonly #maxPeers: number;
  /** The least recently used first. */
  readonly #peers = new Map<PeerId, PeerKey>();

  constructor(privateKey: PrivateKey, maxPeers = MAX_PEERS) {
    invariant(privateKey.type === 'Ed25519', 'The identity of a node is an Ed25519 key');
    const key = Buffer.concat([PKCS8_PREFIX, privateKey.raw.subarray(0, SEED_BYTES)]);
    this.#key = createPrivateKey({ key, format: 'der', type: 'pkcs8' });
    this.#maxPeers = maxPeers;
  }

  /** Number of cached peers. */
  get size(): number {
    return this.#peers.size;
  }

  sign(bytes: Uint8Array): Uint8Array {
    // A copy, because the result of node:crypto may be a view of a larger pool.
    return Uint8Array.from(sign(null, bytes, this.#key));
  }

  verify(peerId: PeerId, bytes: Uint8Array, signature: Uint8Array): boolean {
    const known = this.#peerKeyOf(peerId);
    if (known === null || signature.length !== SIGNATURE_BYTES) return false;
    known.key ??= publicKeyOf(known.publicKey);
    return verify(null, bytes, known.key, signature);
  }

  /** Returns the member id, or null if `peerId` is not the peer id of an Ed25519 key. */
  idOf(peerId: PeerId): MemberId | null {
    return this.#peerKeyOf(peerId)?.id ?? null;
  }

  #peerKeyOf(peerId: PeerId): PeerKey | null {
    let known = this.#peers.get(peerId);
    if (known === undefined) {
      const read = readPeerId(peerId);
      // Malformed peer ids are not cached, because there is no limit to them.
      if (read === null) return null;
      known = read;
    } else this.#peers.delete(peerId);
    this.#peers.set(peerId, known);
    if (this.#peers.size > this.#maxPeers) {
      const [oldest] = this.#peers.keys();
      if (oldest !== undefined) this.#peers.delete(oldest);
    }
    return known;
  }
}

function readPeerId(text: PeerId): PeerKey | null {
  let peerId;
  try {
    peerId = peerIdFromString(text);
  } catch {
    // The text comes from another node and may be anything.
    return null;
  }
  // Each key has one valid text. Otherwise a member could appear under several names.
  if (peerId.type !== 'Ed25519' || peerId.toString() !== text) return null;
  return { id: memberId(peerId), publicKey: peerId.publicKey.raw, key: null };
}

function publicKeyOf(raw: Uint8Array): KeyObject {
  return createPublicKey({ key: Buffer.concat([SPKI_PREFIX, raw]), format: 'der', type: 'spki' });
}
