/** The end of the range of a prefix. Each character of a key stands for one byte. */

/**
 * Returns the least key above all keys with this prefix; null if there is none (the prefix is empty
 * or only 0xff).
 */
export function prefixEnd(prefix: string): string | null {
  for (let i = prefix.length - 1; i >= 0; i--) {
    const code = prefix.charCodeAt(i);
    if (code < 0xff) return prefix.slice(0, i) + String.fromCharCode(code + 1);
  }
  return null;
}
