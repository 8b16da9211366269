/**
 * Opens libp2p's peer store so that it does not keep the process alive. The first lock of the store
 * (package `mortice`) creates a global `BroadcastChannel`, never closes it, and calls `unref` if
 * the channel has that method. On Deno only the class of `node:worker_threads` has it.
 */
import { BroadcastChannel } from 'node:worker_threads';
import type { Libp2p } from '@libp2p/interface';

/** Call this before any other use of the peer store. */
export async function openPeerStore({ peerStore, peerId }: Pick<Libp2p, 'peerStore' | 'peerId'>): Promise<void> {
  if (typeof globalThis.BroadcastChannel.prototype.unref === 'function') return;
  await withNodeChannel(() => peerStore.has(peerId));
}

/** Replaces the global class during a synchronous call, so no other code sees the replacement. */
function withNodeChannel<T>(action: () => T): T {
  const original = globalThis.BroadcastChannel;
  globalThis.BroadcastChannel = BroadcastChannel;
  try {
    return action();
  } finally {
    globalThis.BroadcastChannel = original;
  }
}
