/**
 * Metadata that the owner of a node gives it (`--metadata zone=b`): a few short strings by name.
 */
import { badConfig } from '../../errors.ts';
import { LIMITS } from '../../gossip/index.ts';

export type Metadata = Readonly<Record<string, string>>;

const NAME = /^[A-Za-z0-9][A-Za-z0-9._/-]{0,62}$/;
const MAX_VALUE_CHARACTERS = 255;

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { fatal: true });

/** Throws ERR_CONFIG with the reason. */
export function encodeMetadata(metadata: Metadata): Uint8Array {
  const names = Object.keys(metadata);
  if (names.length === 0) return new Uint8Array(0);
  for (const name of names) {
    if (!NAME.test(name)) {
      throw badConfig(
        `a name in metadata is 1 to 63 letters, digits, '.', '_', '/' or '-', not ${JSON.stringify(name)}`,
      );
    }
    const value: unknown = metadata[name];
    if (typeof value !== 'string' || value.length > MAX_VALUE_CHARACTERS) {
      throw badConfig(`metadata.${name} must be a string of at most ${MAX_VALUE_CHARACTERS} characters`);
    }
  }
  const bytes = encoder.encode(JSON.stringify(metadata));
  if (bytes.length > LIMITS.metadataBytes) {
    throw badConfig(`metadata takes ${bytes.length} bytes, at most ${LIMITS.metadataBytes} are passed on`);
  }
  return bytes;
}

/** Returns null for no metadata, and for another format, which a later version may send. */
export function decodeMetadata(bytes: Uint8Array): Metadata | null {
  if (bytes.length === 0) return null;
  let value: unknown;
  try {
    value = JSON.parse(decoder.decode(bytes));
  } catch {
    // The metadata of another node are only a hint, so an error in them is ignored.
    return null;
  }
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return null;
  const entries = Object.entries(value) as [string, unknown][];
  const isText = (entry: [string, unknown]): entry is [string, string] =>
    NAME.test(entry[0]) && typeof entry[1] === 'string' && entry[1].length <= MAX_VALUE_CHARACTERS;
  return entries.every(isText) ? Object.fromEntries(entries) : null;
}

/** The leader asks for the zone of each member at each tick. */
const zones = new WeakMap<Uint8Array, string | null>();

/** Returns the entry `zone`, or null. */
export function zoneIn(bytes: Uint8Array | undefined): string | null {
  if (bytes === undefined) return null;
  if (!zones.has(bytes)) zones.set(bytes, decodeMetadata(bytes)?.['zone']?.trim().toLowerCase() || null);
  return zones.get(bytes) ?? null;
}
