/**
 * The kit stores text, whatever the codec of the client that a service was given. 0.10.0 wrote its
 * runs through that codec, so two kinds of stored runs must stay readable:
 *
 * - With `json()`, the record `{"run":"7"}` is stored as the JSON string `"{\\"run\\":\\"7\\"}"`.
 * - A custom codec may encrypt, so a service with stored data keeps it. But settings, events and
 *   the runs of `tx.start` bypass it. Therefore a new service refuses such a codec, and a service
 *   that keeps it refuses `tx.start` and `tx.send`.
 */
import { warn } from '../base/warning.ts';
import { text, type Cells, type Client } from '../client/index.ts';
import { KvorumError } from '../errors.ts';

/** Part of a `KitContext`. */
interface CodecContext {
  readonly service: string;
  readonly client: Client;
  readonly keys: { readonly prefix: string };
  readonly hasCustomCodec?: boolean | undefined;
}

/** `kvorum-client` 0.10.0 does not tell its codec, which then stays. */
function kindOf(client: unknown): 'text' | 'built-in' | 'custom' {
  return (client as Partial<Client> | undefined)?.codecForKit?.().kind ?? 'text';
}

/** `cluster`: the option of a service, which may be a client, cells or endpoints. */
export function hasCustomCodec(cluster: unknown): boolean {
  return ((cluster as Partial<Cells> | undefined)?.all ?? [cluster]).some((each) => kindOf(each) === 'custom');
}

/** Returns the client through which a service reads and writes its own keys. */
export function textClient(client: Client): Client {
  if (kindOf(client) !== 'built-in') return client;
  // A text that begins with a quote is quoted again, because each read removes one pair.
  const encode = (value: string): string => (value.startsWith('"') ? JSON.stringify(value) : value);
  return client.with({ ...text, encode, decode: async (stored) => unquoted(await text.decode(stored)) });
}

/** Rejects with ERR_CONFIG if a service without stored data has a custom codec. */
export async function checkCodec(context: CodecContext): Promise<void> {
  if (context.hasCustomCodec !== true) return;
  const { client, keys, service } = context;
  const problem = `the client of the service ${service} has a custom codec, which its events and settings bypass`;
  if ((await client.keys({ prefix: keys.prefix, limit: 1 })).entries.length === 0) {
    throw new KvorumError('ERR_CONFIG', `${problem}: pass client.with(text)`, { details: { option: 'cluster' } });
  }
  warn(`${problem}. The kvorum command cannot show its runs. Pass client.with(text) once no stored run is needed`);
}

/** Throws ERR_CONFIG if a transaction would store a run or a message without the client's codec. */
export function refuseCustomCodec(context: Pick<CodecContext, 'hasCustomCodec'>): void {
  if (context.hasCustomCodec !== true) return;
  throw new KvorumError(
    'ERR_CONFIG',
    "tx.start and tx.send would bypass the custom codec of the service's client: use startRun and send",
    { details: { option: 'cluster' } },
  );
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
