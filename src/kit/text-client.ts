/**
 * The kit writes its keys as text, whichever codec the client of a service has.
 *
 * Up to 0.9.0, it passed that text through the codec of the client. With `json()`, the record
 * `{"run":"7"}` was stored as the JSON string `"{\"run\":\"7\"}"`. Such values are still read.
 */
import { textOf, utf8 } from '../base/utf8.ts';
import { warn } from '../base/warning.ts';
import { json, text, type Client, type Codec } from '../client/index.ts';

/** Codecs of the user that have caused a warning. */
const reported = new WeakSet<object>();

/** Returns `client` with a codec for text. A client that has that codec stays the same object. */
export function textClient(client: Client): Client {
  // An earlier release of the package `kvorum-client` does not tell its codec.
  const { codec: given, kind } = (client as Partial<Client>).codecForKit?.() ?? { codec: json(), kind: 'built-in' };
  if (kind === 'text') return client;
  if (kind === 'custom' && !reported.has(given)) {
    reported.add(given);
    warn(
      'a service stores its runs and events as plain JSON, without the codec of its client. If that codec encrypts, ' +
        'encrypt inputs, results and messages yourself. A new service can get client.with(text) instead',
    );
  }
  // Some codecs find a text in any bytes, for example base64, and would garble newer values.
  const isStrict = decodedText(given, utf8('{}')).then((found) => found === null);
  const decode = async (stored: Uint8Array): Promise<string> => {
    const earlier = await decodedText(given, stored);
    if (earlier !== null && ((await isStrict) || (isJson(earlier) && !isJson(textOf(stored))))) return earlier;
    return await text.decode(stored);
  };
  return client.with({ ...text, decode });
}

function isJson(value: string | null): boolean {
  try {
    return JSON.parse(value ?? '') !== undefined;
  } catch {
    return false;
  }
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
