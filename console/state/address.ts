/**
 * Address of a view, which follows `#`. Proxies do not change it, and it does not reach the access
 * logs. Filters, sort order and open rows are options, so that the back button restores them.
 */

export const PAGES = [
  'overview',
  'activity',
  'keys',
  'key',
  'locks',
  'elections',
  'leases',
  'usage',
  'services',
  'shards',
  'flows',
  'members',
  'dht',
] as const;

export type PageName = (typeof PAGES)[number];

export interface Address {
  readonly page: PageName;
  /** Decoded text after the page: a folder, a key, or a name. `/` in it has no meaning. */
  readonly name: string;
  /** The same, split at the `/` that the address has, and decoded afterwards. */
  readonly parts: readonly string[];
  readonly options: Readonly<Record<string, string>>;
}

/** Reads an address such as `#/key/shop/orders/7?rev=12`. An unknown page is the overview. */
export function parseAddress(hash: string): Address {
  const [path, query] = splitOnce(hash.replace(/^#\/?/u, ''), '?');
  const [first, rest] = splitOnce(path, '/');
  const page = PAGES.find((name) => name === first && name !== 'overview') ?? 'overview';
  if (page === 'overview') return { page, name: '', parts: [], options: optionsOf(query) };
  const parts = rest === '' ? [] : rest.split('/').map(decodeText);
  return { page, name: decodeText(rest), parts, options: optionsOf(query) };
}

export type Options = Readonly<Record<string, string | number | null | undefined>>;

/**
 * Address of a page. `/` in the name stays. Options without a value are left out.
 */
export function addressOf(page: PageName, name = '', options: Options = {}): string {
  const path = page === 'overview' ? '#/' : `#/${page}${name === '' ? '' : `/${escapeName(name)}`}`;
  return path + queryOf(options);
}

/** Address with several names, each of which may contain `/`. */
export function addressOfParts(page: PageName, names: readonly string[], options: Options = {}): string {
  return `#/${page}/${names.map((name) => escapeName(name).replaceAll('/', '%2F')).join('/')}${queryOf(options)}`;
}

/** Address of the folder that contains all keys with the prefix. */
export function folderAddress(prefix: string, options: Options = {}): string {
  return prefix === '' ? `#/keys/${queryOf(options)}` : addressOf('keys', prefix, options);
}

/** Address of the list of all keys with this beginning, which may end within a name. */
export function prefixAddress(prefix: string): string {
  const end = prefix.lastIndexOf('/') + 1;
  return folderAddress(prefix.slice(0, end), { find: prefix.slice(end) });
}

/** Address of a key. A key that is not text has the form `#/key?b64=…`. */
export function keyAddress(
  entry: { readonly key: string; readonly keyEncoding?: string },
  options: Options = {},
): string {
  return entry.keyEncoding === undefined
    ? addressOf('key', entry.key, options)
    : addressOf('key', '', { ...options, b64: entry.key });
}

/**
 * Options that show the list beside a key as it was. `prefix`: beginning of all keys of the list.
 * A key that is text names its folder, so the rest of the prefix is the text to find.
 */
export function placeInList(
  { key, keyEncoding }: { readonly key: string; readonly keyEncoding?: string },
  folder: string,
  prefix: string,
): Options {
  return keyEncoding === undefined
    ? { find: prefix.slice(folderOf(key).length) }
    : { in: folder, find: prefix.slice(folder.length) };
}

/** Options of the list that stands beside an open key: its filter and its position. */
export function placeOf({ find, from, rows }: Options): Options {
  return { find, from, rows };
}

/** Folder of a key or folder, with `/` at its end; '' for the top. */
export function folderOf(key: string): string {
  return key.slice(0, key.lastIndexOf('/', key.length - 2) + 1);
}

function queryOf(options: Options): string {
  const given = Object.entries(options).filter(([, value]) => value !== undefined && value !== null && value !== '');
  const text = given.map(([name, value]) => `${name}=${encodeURIComponent(String(value).toWellFormed())}`).join('&');
  return text === '' ? '' : `?${text}`;
}

function optionsOf(query: string): Readonly<Record<string, string>> {
  return Object.fromEntries(new URLSearchParams(query));
}

function escapeName(name: string): string {
  return encodeURIComponent(name.toWellFormed()).replaceAll('%2F', '/');
}

/** Decodes percent-encoded text. Text with a `%` that begins no escape stays as it is. */
export function decodeText(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    // A URIError: somebody typed the text.
    return text;
  }
}

function splitOnce(text: string, separator: string): [string, string] {
  const at = text.indexOf(separator);
  return at === -1 ? [text, ''] : [text.slice(0, at), text.slice(at + 1)];
}
