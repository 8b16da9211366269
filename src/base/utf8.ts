/** Strict UTF-8: neither direction replaces what it cannot convert. Runs in every runtime. */
import { invalid } from '../errors.ts';

const encoder = new TextEncoder();
/** Keeps a byte order mark, which is a part of the value. */
const strictDecoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const lenientDecoder = new TextDecoder('utf-8', { ignoreBOM: true });
/** Up to this length, decoding invalid bytes costs less than the error of the strict decoder. */
const SHORT_BYTES = 256;

/**
 * Encodes text as UTF-8. Throws ERR_INVALID_ARGUMENT for a lone surrogate, which TextEncoder would
 * replace.
 */
export function utf8(text: string): Uint8Array {
  if (!text.isWellFormed()) {
    throw invalid('the text has a lone surrogate, which UTF-8 cannot encode');
  }
  return encoder.encode(text);
}

/** Decodes UTF-8. Returns null for invalid bytes. */
export function textOf(bytes: Uint8Array): string | null {
  // U+FFFD is EF BF BD. Without that last byte, the character can only replace invalid bytes.
  if (bytes.length <= SHORT_BYTES && !bytes.includes(0xbd)) {
    const text = lenientDecoder.decode(bytes);
    return text.includes('\uFFFD') ? null : text;
  }
  try {
    return strictDecoder.decode(bytes);
  } catch {
    // The decoder throws only a TypeError, for invalid bytes.
    return null;
  }
}
