/** Strict UTF-8: neither direction replaces what it cannot convert. Runs in every runtime. */
import { invalid } from '../errors.ts';

const encoder = new TextEncoder();
/** Keeps a byte order mark, which is a part of the value. */
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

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
  try {
    return decoder.decode(bytes);
  } catch {
    // The decoder throws only a TypeError, for invalid bytes.
    return null;
  }
}

/** Content type of a value that is stored as text. */
export const TEXT_TYPE = 'text/plain; charset=utf-8';
