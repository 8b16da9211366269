/** Builds the requests of the steps for Kvorum's HTTP API, and for etcd's gRPC and gateway. */
import { toJson } from '../../../src/etcd/gateway/json.ts';
import type { MessageInit } from '../../../src/etcd/messages.ts';
import { METHODS, type MethodName } from '../../../src/etcd/methods.ts';
import { frame } from '../../etcd/wire/frames.ts';
import { seededRandom } from '../../support/random.ts';
import { keyAt, namesOf, type ApiName, type Keys, type Operation } from './steps.ts';

/** The longest time-out that a call may ask for. */
export const CALL_TIMEOUT_S = 60;

export type Request =
  | { readonly rpc: MethodName; readonly body: Buffer }
  | { readonly method: string; readonly path: string; readonly body?: Buffer };

export interface Requests {
  transaction(operations: readonly Operation[], lease?: string): Request;
  put(key: string, value: Buffer): Request;
  /** Requests that read all keys, one after the other. */
  range(keys: Keys): Request[];
  watch(prefix: string): Request;
  delete(prefix: string): Request;
  revoke(lease: string): Request;
  compact(revision: number): Request;
}

const OFFSETS = 65_521;
/** Letters that do not compress. Each value is a part of them. */
const LETTERS = Buffer.alloc(2 ** 20 + OFFSETS);
const random = seededRandom(1);
for (let at = 0; at < LETTERS.length; at++) LETTERS[at] = 97 + Math.floor(random() * 26);

export function valueAt({ first, valueBytes }: Keys, at: number): Buffer {
  const offset = ((first + at) * 7919) % OFFSETS;
  return LETTERS.subarray(offset, offset + valueBytes);
}

function httpRequest(method: string, path: string, query: Record<string, string> = {}, body?: object): Request {
  const search = new URLSearchParams({ ...query, timeout: `${CALL_TIMEOUT_S}s` }).toString();
  if (body === undefined) return { method, path: `${path}?${search}` };
  return { method, path: `${path}?${search}`, body: Buffer.isBuffer(body) ? body : Buffer.from(JSON.stringify(body)) };
}

function httpOperations(operation: Operation, lease: string | undefined): object[] {
  const { type, keys } = operation;
  if (type === 'get') return namesOf(keys).map((key) => ({ get: { key } }));
  if (type === 'put')
    return namesOf(keys).map((key, at) => ({ put: { key, value: String(valueAt(keys, at)), lease } }));
  if (type !== 'range' || operation.sort !== undefined) throw new Error(`only etcd's API has this ${type}`);
  return [{ range: { start: keyAt(keys, 0), end: keyAt(keys, keys.count), limit: operation.limit } }];
}

const HTTP: Requests = {
  transaction: (operations, lease) =>
    httpRequest('POST', '/v1/txn', {}, { then: operations.flatMap((operation) => httpOperations(operation, lease)) }),
  put: (key, value) => httpRequest('PUT', `/v1/kv/${key}`, {}, value),
  range(keys) {
    // Full pages whose bounds are known, so that the driver need not parse them for a cursor.
    const size = Math.min(1000, Math.floor(8_000_000 / (keys.valueBytes + keyAt(keys, 0).length)));
    return Array.from({ length: Math.ceil(keys.count / size) }, (_, page) => {
      const [start, end] = [keyAt(keys, page * size), keyAt(keys, Math.min(keys.count, (page + 1) * size))];
      return httpRequest('GET', '/v1/kv', { start, end, limit: '1000' });
    });
  },
  watch: (prefix) => httpRequest('GET', '/v1/watch', { prefix, prev: 'true' }),
  delete: (prefix) => httpRequest('DELETE', '/v1/kv', { prefix }),
  revoke: (lease) => httpRequest('DELETE', `/v1/leases/${lease}`),
  compact: (revision) => httpRequest('POST', '/v1/compact', {}, { revision }),
};

function boundsOf(keys: Keys): { key: Buffer; rangeEnd: Buffer } {
  return { key: Buffer.from(keyAt(keys, 0)), rangeEnd: Buffer.from(keyAt(keys, keys.count)) };
}

function boundsOfPrefix(prefix: string): { key: Buffer; rangeEnd: Buffer } {
  return { key: Buffer.from(prefix), rangeEnd: Buffer.from(`${prefix}\xff`, 'latin1') };
}

function etcdOperations(operation: Operation, lease: string | undefined): MessageInit<'RequestOp'>[] {
  const { keys } = operation;
  const names = (): Buffer[] => namesOf(keys).map((key) => Buffer.from(key));
  switch (operation.type) {
    case 'put':
      return names().map((key, at) => ({ requestPut: { key, value: valueAt(keys, at), lease: BigInt(lease ?? 0) } }));
    case 'keep':
      return names().map((key) => ({ requestPut: { key, ignoreValue: true } }));
    case 'get':
      return names().map((key) => ({ requestRange: { key } }));
    case 'range': {
      const range = { ...boundsOf(keys), limit: operation.limit };
      if (operation.sort === undefined) return [{ requestRange: range }];
      const sortTarget = operation.sort === 'value' ? 'VALUE' : 'MOD';
      return [{ requestRange: { ...range, sortOrder: 'DESCEND', sortTarget } }];
    }
    case 'compare':
      return [];
  }
}

function etcdRequests(api: 'grpc' | 'gateway'): Requests {
  const request = <M extends MethodName>(rpc: M, message: MessageInit<(typeof METHODS)[M]['request']>): Request => {
    const name: (typeof METHODS)[M]['request'] = METHODS[rpc].request;
    if (api === 'grpc') return { rpc, body: frame(name, message) };
    const body = Buffer.from(JSON.stringify(toJson(name, message)));
    return { method: 'POST', path: `/v3/${METHODS[rpc].path}`, body };
  };
  return {
    transaction: (operations, lease) =>
      request('Txn', {
        compare: operations
          .filter(({ type }) => type === 'compare')
          .map(({ keys }) => ({ ...boundsOf(keys), target: 'LEASE', result: 'NOT_EQUAL', lease: 7n }) as const),
        success: operations.flatMap((operation) => etcdOperations(operation, lease)),
      }),
    put: (key, value) => request('Put', { key: Buffer.from(key), value }),
    range: (keys) => [request('Range', boundsOf(keys))],
    watch: (prefix) => request('Watch', { createRequest: { ...boundsOfPrefix(prefix), prevKv: true, fragment: true } }),
    delete: (prefix) => request('DeleteRange', boundsOfPrefix(prefix)),
    revoke: (lease) => request('LeaseRevoke', { ID: BigInt(lease) }),
    compact: (revision) => request('Compact', { revision }),
  };
}

export const REQUESTS: Readonly<Record<ApiName, Requests>> = {
  http: HTTP,
  grpc: etcdRequests('grpc'),
  gateway: etcdRequests('gateway'),
};
