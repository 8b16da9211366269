/**
 * Files of keys. `kvorum export` writes the first format, and `kvorum import` reads all three:
 *
 *     {"entries": [{"key": "a", "value": "text"}]}                 Kvorum, also `kvorum ls -o json`
 *     [{"key": "a", "flags": 0, "value": BASE64}]                  consul kv export
 *     {"header": {…}, "kvs": [{"key": BASE64, "value": BASE64}]}   etcdctl get -w json
 */
import { messageOf } from '../../src/errors.ts';
import type { ByteKey } from '../../src/kv/types.ts';
import type { JsonEntry } from '../output/output.ts';
import { parseJsonFile } from '../parsing/json-reader.ts';
import { DEFAULT_TYPE, WRITABLE_TYPE } from '../undo/undo-plan.ts';

/** Limits of a file. An import holds it in memory, to check all of it before the first write. */
export const MAX_FILE_BYTES = 256 * 1024 ** 2;
export const MAX_FILE_KEYS = 1_000_000;
export const FILE_LIMITS = `${MAX_FILE_BYTES / 1024 ** 2} MiB and ${MAX_FILE_KEYS} keys`;

/** Fields of Kvorum's entries. Any other is refused: a misspelled `encoding` changes a value. */
const FIELDS = new Set(['key', 'keyEncoding', 'value', 'encoding', 'contentType', 'lease']);
const IGNORED_FIELDS = new Set(['createRevision', 'modRevision', 'version']);

export interface FileKey {
  readonly key: ByteKey;
  /** As base64. */
  readonly value: string;
  /** Null if the format has no content types. */
  readonly contentType: string | null;
  readonly isLeased: boolean;
}

export interface KeyFile {
  readonly keys: readonly FileKey[];
  /** Number of keys with flags of Consul, which Kvorum cannot store. */
  readonly flagged: number;
  /** etcdctl leaves out an empty value, and with `--keys-only` all values. */
  readonly mayLackValues: boolean;
}

type Fields = Readonly<Record<string, unknown>>;

/** Returns an entry in one line, without revisions: equal keys and values give equal files. */
export function entryLine({ key, keyEncoding, value, encoding }: JsonEntry, contentType: string): string {
  return JSON.stringify({
    key,
    keyEncoding,
    value,
    encoding: encoding === 'utf8' ? undefined : encoding,
    contentType: contentType === DEFAULT_TYPE ? undefined : contentType,
  });
}

/** Throws an Error with the place and the cause of the first mistake. */
export function parseKeyFile(bytes: Uint8Array): KeyFile {
  // The ids of etcd have 64 bits, and none of them is needed.
  const root = parseJsonFile(bytes, { allowsRounding: true });
  if (Array.isArray(root)) {
    const keys = readAll(root, ofConsul);
    const flagged = root.filter((entry: Fields) => entry['flags'] !== 0).length;
    return { keys, flagged, mayLackValues: false };
  }
  const { entries, nextCursor = null, header, kvs = [], more, count } = isObject(root) ? root : ({} as Fields);
  if (Array.isArray(entries)) {
    if (nextCursor !== null) throw new Error('has only one page of a list: write it with `kvorum export`');
    return { keys: readAll(entries, ofKvorum), flagged: 0, mayLackValues: false };
  }
  if (!isObject(header) || !Array.isArray(kvs)) {
    throw new Error('is no output of `kvorum export`, `consul kv export` or `etcdctl get --prefix -w json`');
  }
  if (more === true || (kvs.length === 0 && Number(count) > 0)) {
    throw new Error(`has only ${kvs.length} of ${Number(count)} keys: run etcdctl without --limit and --count-only`);
  }
  const keys = readAll(kvs, ofEtcd);
  return { keys, flagged: 0, mayLackValues: keys.every(({ value }) => value === '') };
}

function readAll(entries: readonly unknown[], read: (entry: Fields) => FileKey): readonly FileKey[] {
  if (entries.length > MAX_FILE_KEYS) throw new Error(`has ${entries.length} keys, and the limit is ${FILE_LIMITS}`);
  const numbers = new Map<ByteKey, number>();
  return entries.map((entry, at) => {
    if (!isObject(entry)) throw new Error(`entry ${at + 1} is no object with "key" and "value"`);
    try {
      const found = read(entry);
      if (found.key === '') throw new Error('the key is empty');
      if (numbers.has(found.key)) throw new Error(`entry ${numbers.get(found.key)} has the same key`);
      numbers.set(found.key, at + 1);
      return found;
    } catch (cause) {
      const name = typeof entry['key'] === 'string' ? ` (${JSON.stringify(entry['key'].slice(0, 100))})` : '';
      throw new Error(`entry ${at + 1}${name}: ${messageOf(cause)}`, { cause });
    }
  });
}

function ofKvorum(entry: Fields): FileKey {
  const { keyEncoding = 'utf8', encoding = 'utf8', lease = null } = entry;
  const contentType = entry['contentType'] ?? DEFAULT_TYPE;
  const unknown = Object.keys(entry).find((name) => !FIELDS.has(name) && !IGNORED_FIELDS.has(name));
  if (unknown !== undefined) throw new Error(`${JSON.stringify(unknown)} is none of ${[...FIELDS].join(', ')}`);
  if (keyEncoding !== 'utf8' && keyEncoding !== 'base64url') throw new Error('"keyEncoding" must be utf8 or base64url');
  if (encoding !== 'utf8' && encoding !== 'base64') throw new Error('"encoding" must be utf8 or base64');
  if (typeof contentType !== 'string' || !WRITABLE_TYPE.test(contentType)) {
    throw new Error('"contentType" must be 1 to 256 printable ASCII characters');
  }
  return {
    key: decode('key', entry['key'], keyEncoding).toString('latin1'),
    value: decode('value', entry['value'], encoding).toString('base64'),
    contentType,
    isLeased: lease !== null,
  };
}

function ofConsul({ key, value, flags }: Fields): FileKey {
  // Consul always exports flags. Other lists may have plain text, which is often valid base64.
  if (typeof flags !== 'number') {
    throw new Error(
      '"flags" must be a number. If the values are base64, add "flags": 0. If they are plain text, write {"entries": [...]}',
    );
  }
  return {
    key: decode('key', key, 'utf8').toString('latin1'),
    value: value === null ? '' : decode('value', value, 'base64').toString('base64'),
    contentType: null,
    isLeased: false,
  };
}

function ofEtcd({ key, value = '', lease = 0 }: Fields): FileKey {
  return {
    key: decode('key', key, 'base64').toString('latin1'),
    value: decode('value', value, 'base64').toString('base64'),
    contentType: null,
    isLeased: Number(lease) !== 0,
  };
}

/** `Buffer.from` skips or replaces invalid characters, so the bytes must give the text again. */
function decode(field: string, text: unknown, encoding: 'utf8' | 'base64' | 'base64url'): Buffer {
  if (typeof text !== 'string')
    throw new Error(`"${field}" ${text === undefined ? 'is missing' : 'must be text in quotes'}`);
  const bytes = Buffer.from(text, encoding);
  if (bytes.toString(encoding) !== text) throw new Error(`"${field}" is not valid ${encoding}`);
  return bytes;
}

function isObject(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}
