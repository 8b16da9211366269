/**
 * Frees large buffers without the collector. V8 collects all garbage of the heap after every 64 MiB
 * of new buffers, and a value passes several buffers on each member (ADR 0117).
 */

/** A smaller buffer adds little to the 64 MiB, and usually shares its memory with others. */
export const FREED_FROM_BYTES = 8 * 1024;

/**
 * Frees the memory of `bytes`, if they are large and fill their ArrayBuffer. Only the owner may
 * call it, and only when no write or other native call uses the bytes. All views of the memory are
 * empty afterwards, so a view that was overlooked never shows the data of another buffer.
 */
export function freeBuffer(bytes: Uint8Array): void {
  if (bytes.length < FREED_FROM_BYTES || bytes.length !== bytes.buffer.byteLength) return;
  try {
    (bytes.buffer as ArrayBuffer).transfer(0);
  } catch {
    // The runtime does not let this memory go, so it is left to the collector.
  }
}
