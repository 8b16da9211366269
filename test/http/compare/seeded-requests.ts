/** Makes valid and invalid HTTP requests for leases, locks, counters, join tokens and shards. */
import type { Random } from '../../../src/testing/random.ts';

/** Values of fields as JSON text. The first one is valid and is taken most often. */
const VALUES = {
  lease: ['"41"', '41', '"x"', 'null', '"999"'],
  ttl: ['15000', '"15s"', '"2 days"', '10', '1e9', 'true', '"15"', '"24h"', '"31d"'],
  wait: ['0', '"0s"', '"2m"', '-1', '"60s"'],
  keepPlace: ['true', 'false', '"yes"'],
  owner: ['null', '{"pid":7}', '"me"', JSON.stringify('x'.repeat(5000)), '[1,[2]]'],
  mode: ['"read"', '"write"', '"exclusive"', '"other"'],
  permits: ['1', '3', '0', '2.5', '10001'],
  delay: ['0', '"1s"', '"1h"', '"61m"'],
  token: ['1', '7', '0', '"1"', '1.5'],
  value: ['"v"', '7', '""', '"\\ud800"'],
  parties: ['1', '2', '0', '10001'],
  delta: ['1', '-2', '9007199254740993', '"1"', '0.5', '-0'],
  role: ['"learner"', '"agent"', '"leader"'],
  shards: ['64', '256', '100', '"64"'],
  drainTimeout: ['"5s"', '0', '"2h"'],
  stabilizationTime: ['0', '"1m"', 'null'],
  maxMovingRatio: ['0.5', '1', '0', '"1"'],
  paused: ['false', 'true', '0'],
  name: ['"w1"', '""', '7', JSON.stringify('x'.repeat(600))],
  address: ['"10.0.0.1:80"', '""'],
  appVersion: ['"v2"', JSON.stringify('x'.repeat(2000))],
  weight: ['2', '0', '1001'],
  // No route has these fields.
  ttlMs: ['15000'],
  timeoutMs: ['1'],
} as const;

type FieldName = keyof typeof VALUES;

/** Method and path; fields that the body may have; fields that it always has. */
type Call = readonly [route: string, fields?: readonly FieldName[], always?: readonly FieldName[]];

const ACQUIRE = ['lease', 'ttl', 'wait', 'keepPlace', 'owner'] as const;

const CALLS: readonly Call[] = [
  ['POST /v1/leases', ['ttl', 'owner']],
  ['POST /v1/leases/{id}/renew', []],
  ['GET /v1/leases/{id}'],
  ['DELETE /v1/leases/{id}'],
  ['POST /v1/locks/{name}/acquire', [...ACQUIRE, 'mode', 'permits', 'delay']],
  ['POST /v1/locks/{name}/renew', ['lease', 'token']],
  ['POST /v1/locks/{name}/release', ['lease', 'token']],
  ['GET /v1/locks/{name}'],
  ['GET /v1/locks'],
  ['DELETE /v1/locks/{name}'],
  ['POST /v1/elections/{name}/campaign', [...ACQUIRE, 'value']],
  ['POST /v1/elections/{name}/proclaim', ['token', 'value']],
  ['POST /v1/elections/{name}/resign', ['token']],
  ['GET /v1/elections/{name}'],
  ['POST /v1/barriers/{name}/enter', [...ACQUIRE, 'parties']],
  ['GET /v1/barriers/{name}'],
  ['POST /v1/counters/{name}/add', ['delta']],
  ['GET /v1/counters/{name}'],
  ['HEAD /v1/counters/{name}'],
  ['DELETE /v1/counters/{name}'],
  ['POST /v1/cluster/tokens', ['ttl', 'role']],
  ['PUT /v1/shards/{name}', ['shards', 'drainTimeout', 'stabilizationTime', 'maxMovingRatio', 'paused']],
  // An instance without a name would get a random one.
  ['POST /v1/shards/{name}/instances', ['address', 'appVersion', 'weight', 'ttl', 'drainTimeout', 'shards'], ['name']],
];

const USUAL_NAMES = ['a', 'b', 'orders%2F42'];
const ODD_NAMES = ['', '..', '%zz', 'x'.repeat(600), 'n#1', 'caf%C3%A9'];
const IDS = ['41', '42', '43', 'x', '', '41%20'];
const QUERIES = [
  '?timeout=2s',
  '?timeout=0',
  '?timeout=2m',
  '?timeout=1s&timeout=1s',
  '?consistency=stale',
  '?consistency=x',
  '?token=7',
  '?create=false',
  '?a=1',
];
const HEADERS = [
  'Idempotency-Key: k1',
  'Idempotency-Key: \u00e9',
  'Idempotency-Key: a\r\nIdempotency-Key: b',
  'Kvorum-Session: 5',
  'Kvorum-Session: 5\r\nKvorum-Sequence: 2',
];
const MALFORMED_BODIES = ['[]', '{', '7', ''];

/** Returns the bytes of a request. */
export function seededRequest(random: Random, requestId: string): Buffer {
  const bodyOf = (fields: readonly FieldName[], always: readonly FieldName[]): string => {
    if (always.length === 0 && random.chance(0.04)) return random.pick(MALFORMED_BODIES);
    const chosen = [...always, ...fields.filter(() => random.chance(0.4))];
    if (random.chance(0.06)) chosen.push(random.pick(['ttlMs', 'timeoutMs'] as const));
    return `{${chosen.map((name) => `"${name}":${random.chance(0.7) ? VALUES[name][0] : random.pick<string>(VALUES[name])}`).join(',')}}`;
  };

  const [route, fields, always = []] = random.pick(CALLS);
  const target = route
    .replace('{id}', random.pick(IDS))
    .replace('{name}', random.pick(random.chance(0.85) ? USUAL_NAMES : ODD_NAMES));
  const head = [
    `${target}${random.chance(0.25) ? random.pick(QUERIES) : ''} HTTP/1.1`,
    'Host: 127.0.0.1',
    `X-Request-Id: ${requestId}`,
  ];
  if (random.chance(0.25)) head.push(random.pick(HEADERS));
  let body = '';
  if (fields !== undefined || random.chance(0.05)) {
    body = bodyOf(fields ?? [], always);
    head.push(`Content-Type: ${random.chance(0.05) ? 'text/plain' : 'application/json'}`);
    head.push(`Content-Length: ${Buffer.byteLength(body)}`);
  }
  return Buffer.from(`${head.join('\r\n')}\r\n\r\n${body}`);
}
