/**
 * Reads text that people type, paste or save: files, environment variables, arguments. Editors,
 * shells and `.env` files add invisible characters and quotes. Commands, `connect()` and services
 * all read through these functions, so that each of them accepts the same text.
 */

export interface CleanText {
  readonly text: string;
  /**
   * Names of the removed parts, for a message. A single line break at the end is usual, and not
   * listed.
   */
  readonly removed: readonly string[];
}

/** White space, and characters without width. */
const INVISIBLE = '[\\s\\0\\u00AD\\u200B-\\u200F\\u2060-\\u2064\\uFEFF]';
const AT_START = new RegExp(`^${INVISIBLE}+`, 'u');
/** The look-behind keeps the search linear in text with long runs of white space. */
const AT_END = new RegExp(`(?<!${INVISIBLE})${INVISIBLE}+$`, 'u');
/**
 * ASCII text in UTF-16 that was decoded as UTF-8. Its byte order mark became two invalid
 * characters.
 */
const MISREAD_UTF16 = /^(?:\uFFFD\uFFFD)?(?:(?:[\x01-\x7F]\0)+|(?:\0[\x01-\x7F])+)$/u;
const QUOTED = /^(["'])(.+)\1$|^[“„](.+)[”“]$|^‘(.+)’$/su;
const DEFAULT_HTTP_PORT = 7101;

/** Removes invisible characters at both ends, and the zeros of UTF-16 that was decoded as UTF-8. */
export function trimText(raw: string): CleanText {
  const removed: string[] = [];
  let text = raw;
  if (MISREAD_UTF16.test(text)) {
    text = text.replaceAll(/[\uFFFD\0]/gu, '');
    removed.push('the encoding UTF-16');
  }
  const start = AT_START.exec(text)?.[0] ?? '';
  text = text.slice(start.length);
  const end = AT_END.exec(text)?.[0] ?? '';
  text = text.slice(0, text.length - end.length);
  if (start.startsWith('\uFEFF')) removed.push('a byte order mark');
  if (start.replace('\uFEFF', '') !== '') removed.push('white space at the start');
  if (end.replace(/^\r?\n$/u, '') !== '') removed.push('white space at the end');
  return { text, removed };
}

/**
 * Like `trimText`, and removes quotes around the whole text. For text that never contains quotes.
 */
export function cleanText(raw: string): CleanText {
  const { text, removed } = trimText(raw);
  const match = QUOTED.exec(text);
  const inner = match?.[2] ?? match?.[3] ?? match?.[4];
  // "a","b" has quotes at both ends, but they are not a pair.
  if (inner === undefined || inner.includes(text.charAt(0))) return { text, removed };
  return { text: trimText(inner).text, removed: [...removed, 'quotes'] };
}

/**
 * Returns the text of an environment variable as it is. An empty variable counts as unset, also in
 * quotes: compose files and unit files often cannot unset a variable.
 */
export function readVariable(
  variables: Readonly<Record<string, string | undefined>>,
  name: string,
): string | undefined {
  const raw = variables[name] ?? '';
  return /^(?:""|'')?$/u.test(cleanText(raw).text) ? undefined : raw;
}

/** Like `readVariable`, without quotes and invisible characters. */
export function cleanVariable(
  variables: Readonly<Record<string, string | undefined>>,
  name: string,
): string | undefined {
  return cleanText(readVariable(variables, name) ?? '').text || undefined;
}

/** Splits at commas, and at line breaks as in YAML. The list or its parts may have quotes. */
export function splitList(raw: string): string[] {
  return cleanText(raw)
    .text.split(/,\s*|\n/u)
    .map((part) => cleanText(part).text);
}

/** Splits texts as one list: a caller may have split a variable in quotes at its commas. */
export function splitLists(texts: readonly string[]): string[] {
  return splitList(texts.map((text) => trimText(text).text).join(','));
}

/** Returns the bearer tokens of a text, one in each line. A line with `#` first is a comment. */
export function splitTokens(raw: string): string[] {
  const lines = cleanText(raw).text.split('\n');
  return lines.map((line) => cleanText(line).text).filter((line) => line !== '' && !line.startsWith('#'));
}

/** Returns the token that a client sends. A single line is no comment, as on the node. */
export function firstToken(raw: string): string {
  const { text } = cleanText(raw);
  const [line = ''] = text.includes('\n') ? splitTokens(text) : [text];
  return line.split(/\s/u)[0]!;
}

/** Adds `http://` to an endpoint without a scheme, and then the default port if it has none. */
export function completeEndpoint(endpoint: string): string {
  if (endpoint === '' || endpoint.includes('://')) return endpoint;
  const withPort = (host: string): string => (/:\d+$/u.test(host) ? host : `${host}:${DEFAULT_HTTP_PORT}`);
  return `http://${endpoint.replace(/^[^/]*/u, withPort)}`;
}
