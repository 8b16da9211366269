/**
 * The kit stores its values as text, even if the client of a service has the codec `json()`,
 * `bytes` or a schema. A custom codec still encodes the runs, because it may encrypt.
 *
 * Up to 0.9.0, the kit passed its text through every codec. With `json()`, the record
 * `{"run":"7"}` was stored as the JSON string `"{\"run\":\"7\"}"`. Such values are still read.
 */
import { warn } from '../base/warning.ts';
import { text, type Client } from '../client/index.ts';

/** Codecs of the user that have caused a warning. */
const reported = new WeakSet<object>();

/** Returns the client through which a service reads and writes its own keys. */
export function textClient(client: Client): Client {
  // An earlier release of the package `kvorum-client` does not tell its codec, which then stays.
  const { codec, kind } = (client as Partial<Client>).codecForKit?.() ?? { codec: text, kind: 'text' };
  if (kind === 'built-in')
    return client.with({ ...text, decode: async (stored) => unquoted(await text.decode(stored)) });
  if (kind === 'custom' && !reported.has(codec)) {
    reported.add(codec);
    warn(
      'the codec of a client that you give to service() encodes its runs, but not its events. If the codec changes ' +
        'the text, then tx.start and setting.set store values that the service cannot read, and the kvorum command ' +
        'cannot show its runs. Give a new service client.with(text) instead',
    );
  }
  return client;
}

/**
 * Parses the JSON of an object that a process of 0.9.0 with a JSON client may have encoded twice.
 * It serves watches, which read bytes, and values that other processes write.
 */
export function parseRecord(stored: string): unknown {
  return JSON.parse(unquoted(stored));
}

/** Returns the content of a JSON string, and any other text unchanged. */
function unquoted(stored: string): string {
  if (!stored.startsWith('"')) return stored;
  try {
    return JSON.parse(stored) as string;
  } catch {
    return stored;
  }
}
