/** Messages as protobuf and as JSON, and the readers that cut them from a stream of bytes. */
import { createRequire } from 'node:module';

import protobuf from 'protobufjs';
import { expect, test } from 'vitest';

import { decode, encode, encodedOnce, encodeInParts, MAX_LIST_ITEMS } from '../../../src/etcd/codec.ts';
import { EtcdError } from '../../../src/etcd/errors.ts';
import { JsonReader } from '../../../src/etcd/gateway/json-reader.ts';
import { fromJson, toJson } from '../../../src/etcd/gateway/json.ts';
import { FrameReader } from '../../../src/etcd/grpc/frame-reader.ts';
import { parseTimeout, trailersOf } from '../../../src/etcd/grpc/metadata.ts';
import { layoutOf, type Field, type Fields } from '../../../src/etcd/layout.ts';
import type { MessageInit, MessageName } from '../../../src/etcd/messages.ts';
import { METHODS } from '../../../src/etcd/methods.ts';
import { ENUMS, MESSAGES } from '../../../src/etcd/schema.ts';
import type { RequestReader } from '../../../src/etcd/serving/request-intake.ts';
import * as fc from '../../support/property.ts';
import { frame } from './frames.ts';

/** etcd's own definitions, as its npm client has them. */
const root = new protobuf.Root().loadSync(createRequire(import.meta.url).resolve('etcd3/proto/rpc.proto'), {
  keepCase: true,
});
// Definitions that are newer than the npm client.
const DOWNGRADE_INFO = 'message DowngradeInfo { bool enabled = 1; string targetVersion = 2; }';
protobuf.parse(`syntax = "proto3"; package etcdserverpb; ${DOWNGRADE_INFO}`, root, { keepCase: true });
for (const [type, name, id, fieldType] of [
  ['StatusResponse', 'storageVersion', 11, 'string'],
  ['StatusResponse', 'dbSizeQuota', 12, 'int64'],
  ['StatusResponse', 'downgradeInfo', 13, 'DowngradeInfo'],
  ['HashKVResponse', 'hash_revision', 4, 'int64'],
  ['SnapshotResponse', 'version', 4, 'string'],
  ['AuthUserAddRequest', 'hashedPassword', 4, 'string'],
  ['AuthUserChangePasswordRequest', 'hashedPassword', 3, 'string'],
] as const) {
  root.lookupType(`etcdserverpb.${type}`).add(new protobuf.Field(name, id, fieldType));
}
root.resolveAll();

const NAMES = Object.keys(MESSAGES) as MessageName[];

function foreignType(name: string): protobuf.Type | undefined {
  const types = ['etcdserverpb', 'mvccpb', 'authpb'].map((space) => root.lookup(`.${space}.${name}`));
  return types.find((type) => type instanceof protobuf.Type);
}

/** The npm client spells the values of enumerations as `NotEqual` instead of `NOT_EQUAL`. */
function spelledAlike(json: object): unknown {
  const names = new Set(Object.values(ENUMS).flatMap((values) => values.map((value) => value.replace('_', ''))));
  return JSON.parse(JSON.stringify(json), (_, value: unknown) => {
    const name = typeof value === 'string' ? value.replace('_', '').toUpperCase() : '';
    return names.has(name) ? name : value;
  });
}

function valueOf(field: Field, depth: number): fc.Arbitrary<unknown> {
  const arbitraries = {
    bool: () => fc.boolean(),
    string: () => fc.string({ unit: 'grapheme' }),
    bytes: () => fc.uint8Array({ maxLength: 200 }),
    uint32: () => fc.nat(2 ** 32 - 1),
    int64: () => fc.maxSafeInteger(),
    uint64: () => fc.maxSafeNat(),
    id: () => fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n),
    uid: () => fc.bigInt(0n, 2n ** 64n - 1n),
    enum: () => fc.constantFrom<string | number>(...field.values, 77),
    message: () => (depth > 2 ? fc.constant({}) : messageOf(field.typeName as MessageName, depth + 1)),
  };
  return field.isRepeated ? fc.array(arbitraries[field.type](), { maxLength: 3 }) : arbitraries[field.type]();
}

function messageOf(name: MessageName, depth = 0): fc.Arbitrary<Fields> {
  const { fields } = layoutOf(name);
  const plain = fields.filter(({ isOneof }) => !isOneof).map((field) => [field.name, valueOf(field, depth)] as const);
  const choices = fields
    .filter(({ isOneof }) => isOneof)
    .map((field) => fc.record({ [field.name]: valueOf(field, depth) }));
  return fc
    .tuple(fc.record(Object.fromEntries(plain), { requiredKeys: [] }), fc.oneof(fc.constant({}), ...choices))
    .map(([message, choice]) => ({ ...message, ...choice }));
}

test('the methods have the kinds and messages of rpc.proto', () => {
  const methods = Object.entries(METHODS).filter(([, { service }]) => service.startsWith('etcdserverpb.'));
  expect(methods).toHaveLength(41);
  for (const [name, { service, kind, request, response }] of methods) {
    const { requestType, responseType, requestStream, responseStream } = root.lookupService(service).methods[name]!;
    const foreignKind = requestStream === true ? 'twoWay' : responseStream === true ? 'serverStream' : 'unary';
    expect([name, kind, request, response]).toEqual([name, foreignKind, requestType, responseType]);
  }
});

test.each(NAMES)('random values of %s survive protobuf and JSON, and rpc.proto reads the same', async (name) => {
  const type = foreignType(name);
  for (const message of await fc.sample(messageOf(name), { numRuns: 20 })) {
    const json = toJson(name, message);
    const bytes = encode(name, message);
    expect(toJson(name, decode(name, bytes))).toEqual(json);
    expect(toJson(name, fromJson(name, JSON.stringify(json)))).toEqual(json);
    if (type === undefined) continue;
    const foreign = type.decode(bytes);
    expect(spelledAlike(type.toObject(foreign, { longs: String, bytes: String, enums: String }))).toEqual(
      spelledAlike(json),
    );
    expect(toJson(name, decode(name, type.encode(foreign).finish()))).toEqual(json);
  }
});

test('a field that was not sent has its zero value, and the last field of a oneof counts', () => {
  const bytes = Buffer.concat([encode('Compare', { version: 3 }), encode('Compare', { lease: 0n })]);
  expect(decode('Compare', bytes)).toMatchObject({
    result: 'EQUAL',
    key: { length: 0 },
    version: undefined,
    lease: 0n,
  });
});

test('unknown fields are skipped, and a known field with another wire type is refused', () => {
  expect(decode('LeaseRevokeRequest', Buffer.from('7a01ff08057801', 'hex'))).toEqual({ ID: 5n });
  expect(() => decode('LeaseRevokeRequest', Buffer.from('0a0105', 'hex'))).toThrow(
    'the field ID has the wrong wire type',
  );
});

test('a field cannot reach beyond its nested message', () => {
  expect(() => decode('RequestOp', Buffer.from('12020a03616263', 'hex'))).toThrow(RangeError);
});

test('deep nesting and endless lists are refused, in both formats', () => {
  let nested: MessageInit<'TxnRequest'> = {};
  for (let level = 0; level < 51; level++) nested = { success: [{ requestTxn: nested }] };
  const long = { compare: Array.from({ length: MAX_LIST_ITEMS + 1 }, () => ({})) };
  for (const [message, text] of [
    [nested, 'more than 100 levels'],
    [long, 'too many operations'],
  ] as const) {
    expect(() => decode('TxnRequest', encode('TxnRequest', message), true)).toThrow(text);
    expect(() => fromJson('TxnRequest', JSON.stringify(toJson('TxnRequest', message)))).toThrow(text);
  }
});

test('JSON has ids beyond 2^53 as numbers or texts, and names in both spellings', () => {
  const text = '{"lease":9223372036854775807,"prevKv":true,"ignore_value":true,"value":"YQ\\n==","key":[98],"x":1}';
  const json = { key: 'Yg==', value: 'YQ==', lease: '9223372036854775807', prev_kv: true, ignore_value: true };
  expect(toJson('PutRequest', fromJson('PutRequest', text))).toEqual(json);
});

test.each([
  ['{"key":"YQ"}', 'key must be base64'],
  ['{"key":[256]}', 'key must be base64'],
  ['{"limit":1.5}', 'limit must be an integer'],
  ['{"limit":""}', 'limit must be an integer'],
  ['{"limit":"9223372036854775808"}', 'limit must be an integer'],
  ['{"keys_only":"true"}', 'keys_only must be true or false'],
  ['{"sort_order":"UP"}', 'sort_order must be one of NONE, ASCEND, DESCEND'],
  ['[]', 'must be a JSON object'],
])('the JSON %s is refused', (text, reason) => {
  expect(() => fromJson('RangeRequest', text)).toThrow(reason);
});

const REQUESTS: MessageInit<'AuthenticateRequest'>[] = [
  { name: '}"\\' },
  {},
  { name: 'ä{', password: 'x'.repeat(130) },
];
const FORMATS = [
  {
    format: 'frames',
    create: () => new FrameReader('AuthenticateRequest', 1000, true),
    bytes: Buffer.concat(REQUESTS.map((request) => frame('AuthenticateRequest', request))),
  },
  {
    format: 'JSON objects',
    create: () => new JsonReader('AuthenticateRequest', 1000, true),
    bytes: Buffer.from(REQUESTS.map((request) => JSON.stringify(request)).join(' \r\n')),
  },
];

function readAll(reader: RequestReader, chunks: readonly Buffer[]): object[] {
  const requests = [];
  for (const chunk of chunks) {
    reader.push(chunk);
    for (let request = reader.read(false); request !== null; request = reader.read(false)) requests.push(request);
  }
  return requests;
}

test.each(FORMATS)('$format that are split at any place give the same requests', ({ create, bytes }) => {
  const expected = REQUESTS.map((request) => ({ name: '', password: '', ...request }));
  for (let at = 0; at <= bytes.length; at++) {
    expect(readAll(create(), [bytes.subarray(0, at), bytes.subarray(at)])).toEqual(expected);
  }
  expect(
    readAll(
      create(),
      [...bytes].map((byte) => Buffer.of(byte)),
    ),
  ).toEqual(expected);
});

test.each(FORMATS)('$format with any damaged byte give requests or an EtcdError', ({ create, bytes }) => {
  let refused = 0;
  for (let at = 0; at < bytes.length; at++) {
    for (const byte of [0, 1, 0x22, 0x7b, 0x7d, 0x80, 0xff]) {
      try {
        readAll(create(), [Buffer.from(bytes).fill(byte, at, at + 1)]);
      } catch (error) {
        if (!(error instanceof EtcdError)) throw error;
        refused++;
      }
    }
  }
  expect(refused).toBeGreaterThan(100);
});

test('grpc-timeout has at most eight digits and a unit', () => {
  expect([undefined, '2S', '1500u', '1H'].map(parseTimeout)).toEqual([Infinity, 2000, 1.5, 3_600_000]);
  for (const text of ['', '5', 'S', '-1S', '1s', '123456789n']) expect(parseTimeout(text)).toBeNaN();
});

test('the text of an error is percent-encoded, and cannot add a header', () => {
  const trailers = trailersOf(new EtcdError('NOT_FOUND', 'ä 5%\r\nx: \ud800'));
  expect(trailers).toEqual({ 'grpc-status': '5', 'grpc-message': '%C3%A4 5%25%0D%0Ax: %EF%BF%BD' });
});

test('an event that many responses share is encoded once, to the same bytes', () => {
  let reads = 0;
  const kv = { key: Buffer.from('k'), value: Buffer.alloc(300, 'v'), modRevision: 7 };
  const shared = encodedOnce({
    get kv() {
      reads++;
      return kv;
    },
  });
  for (const watchId of [1n, 300n, 70_000n]) {
    const plain = encode('WatchResponse', { watchId, events: [{ kv }, { kv }] });
    expect(encode('WatchResponse', { watchId, events: [shared, shared] })).toEqual(plain);
  }
  expect(reads).toBe(1);
});

test('a list with which many responses end is the same second part of each', () => {
  const list = (): MessageInit<'Event'>[] => [{ kv: { value: Buffer.alloc(300, 'v') } }, { type: 'DELETE' }];
  const events = encodedOnce(list());
  const responses = [1n, 300n].map((watchId) => {
    const plain = { header: { revision: 7 }, watchId, events: list() };
    const parts = encodeInParts('WatchResponse', { ...plain, events: encodedOnce(events) }, 5);
    expect(encodeInParts('WatchResponse', plain, 5)).toEqual([encode('WatchResponse', plain, 5)]);
    expect(Buffer.concat(parts)).toEqual(encode('WatchResponse', plain, 5));
    return parts;
  });
  expect(responses.map((parts) => parts.length)).toEqual([2, 2]);
  expect(responses[0]![1]).toBe(responses[1]![1]);
});

test('the bytes of a message stay as they are, also after a message that fails half way', () => {
  const request = { key: Buffer.from('a'), value: Buffer.alloc(20_000, 'x') };
  const first = encode('PutRequest', request);
  const copy = Buffer.from(first);
  expect(() => encode('WatchResponse', { events: [{ kv: { lease: 0.5 as unknown as bigint } }] })).toThrow(TypeError);
  encode('PutRequest', { key: Buffer.from('b'), value: Buffer.alloc(30_000, 'y') });
  expect([first, encode('PutRequest', request)].map((bytes) => copy.equals(bytes))).toEqual([true, true]);
});
