/**
 * The kit writes its keys as text, whichever codec the client of a service has.
 *
 * Up to 0.9.0, it passed that text through the codec of the client. With `json()`, the record
 * `{"run":"7"}` was stored as the JSON string `"{\"run\":\"7\"}"`. Such values are still read.
 */
import { utf8 } from '../base/utf8.ts';
import { json, text } from '../client/index.ts';
import type { Client, Codec } from '../client/index.ts';

/** Returns `client` with a codec for text. A client that has that codec stays the same object. */
export function textClient(client: Client): Client {
  // An earlier release of the package `kvorum-client` does not tell its codec.
  const given = (client as Partial<Client>).codecForKit?.() ?? json();
  if (given === text) return client;
  // A codec that finds a text in any bytes, for example base64, would garble the kit's own values.
  const isStrict = decodedText(given, utf8('{}')).then((found) => found === null);
  return client.with({
    ...text,
    decode: async (stored) => ((await isStrict) ? await decodedText(given, stored) : null) ?? text.decode(stored),
  });
}

/**
 * Parses the JSON of an object that a process of 0.9.0 with a JSON client may have encoded twice.
 * It serves watches, which read bytes, and values that other processes write.
 */
export function parseRecord(stored: string): unknown {
  const value: unknown = JSON.parse(stored);
  return typeof value === 'string' ? JSON.parse(value) : value;
}

/** Returns the text that `codec` has encoded. Null if the codec has not written these bytes. */
async function decodedText(codec: Pick<Codec<unknown>, 'decode'>, stored: Uint8Array): Promise<string | null> {
  try {
    const value = await codec.decode(stored);
    return typeof value === 'string' ? value : null;
  } catch {
    return null;
  }
}
