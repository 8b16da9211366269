/** Short forms of requests and of sequences that several cases need. */
import type { GrpcStream, Message } from '../grpc-client.ts';
import type { Side } from '../side.ts';

export const ALL = { key: '\0', range_end: '\0' };
export const MAX_INT64 = '9223372036854775807';
export const MIN_INT64 = '-9223372036854775808';
/** TTL in seconds that no case outlasts. */
export const LONG_TTL = 600;

export const putOp = (key: string, value = '', more: Message = {}): Message => ({
  request_put: { key, value, ...more },
});
export const getOp = (key: string, more: Message = {}): Message => ({ request_range: { key, ...more } });
export const deleteOp = (key: string, more: Message = {}): Message => ({ request_delete_range: { key, ...more } });
export const txnOp = (txn: Message): Message => ({ request_txn: txn });

/** Puts a key, and returns the revision. */
export async function put(side: Side, key: string, value = '', more: Message = {}): Promise<number> {
  return (await side.call('KV.Put', { key, value, ...more }))['header'].revision as number;
}

/** Puts six keys, whose orders by key, value, version and both revisions all differ. */
export async function putSample(side: Side): Promise<number> {
  let revision = 0;
  for (const [key, value] of ['c1', 'a5', 'e3', 'b3', 'a4', 'f0', 'd9', 'c2', 'a6', 'e3']) {
    revision = await put(side, key!, value);
  }
  return revision;
}

/** Puts `count` keys below a prefix, 128 at each revision. */
export async function putMany(side: Side, prefix: string, count: number, more: Message = {}): Promise<void> {
  for (let from = 0; from < count; from += 128) {
    const numbers = Array.from({ length: Math.min(128, count - from) }, (_, at) => from + at);
    const success = numbers.map((n) => putOp(prefix + String(n).padStart(5, '0'), String((n * 7919) % 10_007), more));
    side.record(`put ${prefix}${from}…`, (await side.client.call('KV.Txn', { success }))['header']);
  }
}

/** Sends a request on a stream, and records the next answer. */
export async function exchange(side: Side, stream: GrpcStream, request: Message): Promise<Message> {
  stream.send(request);
  return side.record(`stream ${JSON.stringify(request)}`, await stream.next());
}
