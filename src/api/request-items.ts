/**
 * Limits the items of a request before it is parsed. An item of three bytes, such as `{},`, becomes
 * an object of 64, so a body within its limit of bytes could fill the heap of a member.
 */
import { KvorumError } from '../errors.ts';

/** Items of all lists and objects. Twice those of the largest valid request, a sync of shards. */
export const MAX_REQUEST_ITEMS = 131_072;
/** Nesting of lists and objects. Code that walks a deeper value could exceed the stack. */
const MAX_DEPTH = 256;

const [QUOTE, COMMA, BACKSLASH, LETTER_U] = [0x22, 0x2c, 0x5c, 0x75];
const [OPENING_BRACKET, CLOSING_BRACKET, OPENING_BRACE, CLOSING_BRACE] = [0x5b, 0x5d, 0x7b, 0x7d];

/**
 * Throws ERR_TOO_LARGE for JSON with too many items or levels, or with a string of more than
 * `maxTextBytes`, in which an escape counts as one byte. It does not validate the JSON.
 */
export function checkJsonItems(json: Uint8Array, maxTextBytes = Infinity): void {
  if (json.length <= MAX_DEPTH) return;
  let [items, depth] = [0, 0];
  for (let at = 0; at < json.length; at++) {
    const byte = json[at];
    if (byte === QUOTE) {
      let bytes = 0;
      for (at++; at < json.length && json[at] !== QUOTE; at++, bytes++)
        if (json[at] === BACKSLASH && json[++at] === LETTER_U) bytes -= 4;
      if (bytes > maxTextBytes) throw tooLarge(`has a key, value or name above ${maxTextBytes} bytes`, maxTextBytes);
    } else if (byte === CLOSING_BRACKET || byte === CLOSING_BRACE) {
      depth--;
    } else if (byte === COMMA || byte === OPENING_BRACKET || byte === OPENING_BRACE) {
      if (++items > MAX_REQUEST_ITEMS) throw tooManyItems();
      if (byte !== COMMA && ++depth > MAX_DEPTH)
        throw tooLarge(`is nested more than ${MAX_DEPTH} levels deep`, MAX_DEPTH);
    }
  }
}

export function tooManyItems(): KvorumError {
  return tooLarge(`has more than ${MAX_REQUEST_ITEMS} items in its lists and objects: split it`, MAX_REQUEST_ITEMS);
}

function tooLarge(problem: string, limit: number): KvorumError {
  return new KvorumError('ERR_TOO_LARGE', `the request ${problem}`, { details: { limit } });
}
