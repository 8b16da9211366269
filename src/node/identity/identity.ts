/**
 * Identity of this node: an Ed25519 key, the ids that follow from it, and a boot epoch that grows
 * with each start. The key is made at the first start and kept in the data directory, so a node
 * with a wiped data directory is another node.
 */
import { privateKeyFromProtobuf, privateKeyToProtobuf } from '@libp2p/crypto/keys';
import type { PrivateKey } from '@libp2p/interface';
import { peerIdFromPrivateKey } from '@libp2p/peer-id';
import { KvorumError } from '../../errors.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Store } from '../../storage/types.ts';
import { memberId } from '../../transport/libp2p/peer-id.ts';
import { stageStart, type Start } from './starts.ts';

export interface Identity {
  /** Member id: first 8 bytes of the SHA-256 of the peer id's multihash, as a decimal number. */
  readonly id: NodeId;
  /** libp2p peer id, base58. */
  readonly peerId: string;
  readonly privateKey: PrivateKey;
  /** 1 at the first start. */
  readonly bootEpoch: number;
  /** Last starts of this data directory, in order; the current one is the last. */
  readonly starts: readonly Start[];
}

const PRIVATE_KEY = 'identity/privateKey';
const BOOT_EPOCH = 'identity/bootEpoch';

/**
 * Reads the identity, or creates it at the first start with a key from `createKey`, and counts this
 * start, whose id is `startId`. Resolves when the new boot epoch is on disk. Nothing may be sent
 * before, because a restart could use the same epoch again. Rejects with ERR_CORRUPT if the stored
 * identity is damaged, or with the store's error.
 */
export async function openIdentity(
  store: Store,
  createKey: () => Promise<PrivateKey>,
  startId: string,
): Promise<Identity> {
  const privateKey = await readKey(store, createKey);
  const stored = store.node.get(BOOT_EPOCH) ?? 0;
  if (typeof stored !== 'number' || !Number.isSafeInteger(stored) || stored < 0) {
    throw new KvorumError('ERR_CORRUPT', 'the boot epoch in the data directory is not a number');
  }
  const bootEpoch = stored + 1;
  store.node.set(BOOT_EPOCH, bootEpoch);
  const starts = stageStart(store, bootEpoch, startId);
  await commit(store);
  const peerId = peerIdFromPrivateKey(privateKey);
  return { id: memberId(peerId), peerId: peerId.toString(), privateKey, bootEpoch, starts };
}

/** Returns the member id of a stopped node; null before its first start. Throws ERR_CORRUPT. */
export function loadMemberId(store: Store): NodeId | null {
  const privateKey = loadKey(store);
  return privateKey === null ? null : memberId(peerIdFromPrivateKey(privateKey));
}

async function readKey(store: Store, createKey: () => Promise<PrivateKey>): Promise<PrivateKey> {
  const stored = loadKey(store);
  if (stored !== null) return stored;
  const privateKey = await createKey();
  store.node.set(PRIVATE_KEY, privateKeyToProtobuf(privateKey));
  return privateKey;
}

function loadKey(store: Store): PrivateKey | null {
  const stored = store.node.get(PRIVATE_KEY);
  if (stored === undefined) return null;
  try {
    if (stored instanceof Uint8Array) return privateKeyFromProtobuf(stored);
  } catch (cause) {
    throw new KvorumError('ERR_CORRUPT', 'the private key in the data directory is damaged', { cause });
  }
  throw new KvorumError('ERR_CORRUPT', 'the private key in the data directory is not a key');
}

/** Commits with a sync. Resolves when the staged operations are on disk. */
export function commit(store: Store): Promise<void> {
  return new Promise((resolve, reject) => {
    store.commit(true, (error) => (error === null ? resolve() : reject(error)));
  });
}
