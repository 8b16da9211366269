/**
 * The kit writes its runs through the codec of the client that a service was given, because stored
 * runs must stay readable, and the codec may encrypt. With `json()`, the record `{"run":"7"}` is
 * therefore stored as the JSON string `"{\"run\":\"7\"}"`.
 *
 * Settings, events and their positions are read by other programs too. The kit reads and writes
 * them with `client.with(text)` or `client.with(json())`.
 */
import { warn } from '../base/warning.ts';
import { json, text, type Client, type Codec } from '../client/index.ts';

/** Codecs that have caused a warning. */
const reported = new WeakSet<object>();

const WARNINGS = {
  'built-in':
    'a client that you give to service() has a JSON codec, so the service encodes its runs twice, and the kvorum ' +
    'command cannot show them. Keep that codec if the service has stored runs. Give a new service client.with(text)',
  custom:
    'the codec of a client that you give to service() encodes its runs, but not its events and settings. If the ' +
    'codec changes the text, then tx.start and tx.send store values that the service cannot read, and the kvorum ' +
    'command cannot show its runs. Keep that codec if the service has stored runs. Give a new service client.with(text)',
};

/** Returns the client through which a service reads and writes its own keys. */
export function textClient(client: Client): Client {
  // An earlier release of the package `kvorum-client` does not tell its codec, which then stays.
  const { codec, kind } = (client as Partial<Client>).codecForKit?.() ?? { codec: text, kind: 'text' };
  if (kind === 'text') return client;
  // No service can have stored anything through `bytes` or the schema of an object.
  if (kind === 'built-in' && refusesText(codec)) return client.with(text);
  if (!reported.has(codec)) {
    reported.add(codec);
    warn(WARNINGS[kind]);
  }
  if (kind === 'custom') return client;
  // The relay writes the runs of `tx.start` as plain JSON.
  return client.with({ ...json<string>(), decode: async (stored) => unquoted(await text.decode(stored)) });
}

/** An asynchronous schema counts as accepting text, which is safe for any stored data. */
function refusesText(codec: Codec<string>): boolean {
  try {
    Promise.resolve(codec.encode('{"flow":"checkout","id":"42"}')).catch(() => undefined);
    return false;
  } catch {
    return true;
  }
}

/** Parses the JSON of an object that a service with a JSON client may have encoded twice. */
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
