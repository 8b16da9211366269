/** Reads true and false. The entry point needs that before it loads the other parsers. */

/** Returns null for any other text. */
export function parseFlag(text: string): boolean | null {
  if (/^(?:true|1)$/iu.test(text)) return true;
  return /^(?:false|0)$/iu.test(text) ? false : null;
}
