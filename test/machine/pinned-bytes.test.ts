/**
 * The order of the fields of a shape is the format on disk and between versions. pinned-bytes.json
 * has examples with the bytes that version 0.4.0 writes for them. Never change one; add examples
 * for a new command, result or record.
 */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import { pack, unpack } from '../../src/base/msgpack.ts';
import { COMMAND_KINDS, decodeOperation, encodeOperation, type Operation } from '../../src/machine/operations.ts';
import { decodeResult, encodeResult } from '../../src/machine/result.ts';
import type { Shape } from '../../src/machine/shape.ts';
import * as shardTables from '../../src/machine/shard-tables.ts';
import * as tables from '../../src/machine/tables.ts';
import { plain } from './harness.ts';

type Example = readonly [name: string, hex: string, value: never];

const EXAMPLES = JSON.parse(
  readFileSync(new URL('fixtures/pinned-bytes.json', import.meta.url), 'utf8'),
  (_, value: unknown) => (typeof value === 'string' && value.startsWith('0x') ? bytesOf(value.slice(2)) : value),
) as readonly Example[];
const RECORDS = new Map(
  Object.entries({ ...tables, ...shardTables }).filter(([name]) => name.endsWith('_CODEC')) as [
    string,
    Shape<unknown>,
  ][],
);

function bytesOf(hex: string): Uint8Array {
  return Buffer.from(hex, 'hex');
}

function codecOf(name: string): { encode(value: never): Uint8Array; decode(bytes: Uint8Array): unknown } {
  if (name === 'result') return { encode: encodeResult, decode: decodeResult };
  const shape = RECORDS.get(name) ?? {
    encode: encodeOperation,
    decode: (wire) => decodeOperation(name as Operation['type'], wire),
  };
  return { encode: (value) => pack(shape.encode(value)), decode: (bytes) => shape.decode(unpack(bytes, 0)) };
}

test('each command, result and record keeps its bytes', () => {
  for (const [name, hex, value] of EXAMPLES) {
    const { encode, decode } = codecOf(name);
    expect(plain(encode(value)), name).toBe(hex);
    expect(plain(decode(bytesOf(hex))), name).toEqual(plain(value));
  }
});

test('each command and record has an example', () => {
  const names = new Set(EXAMPLES.map(([name]) => name));
  expect([...Object.keys(COMMAND_KINDS), ...RECORDS.keys()].filter((name) => !names.has(name))).toEqual([]);
});
