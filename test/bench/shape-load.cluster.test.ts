import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { runShape } from '../../bench/shape-load.ts';
import { planShapes } from '../../bench/shape-table.ts';
import { bytes, type Client } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';

const CALLS = 3;
/** A list of all keys needs two pages. */
const { fill, shapes } = planShapes({ keys: 1001, valueBytes: 10, watchers: 2 });
const directory = mkdtempSync(join(tmpdir(), 'kvorum-shapes-'));
let node: Awaited<ReturnType<typeof startNode>>;
let client: Client<Uint8Array>;

beforeAll(async () => {
  node = await startNode({ dataDir: directory });
  client = node.client().with(bytes);
  await runShape(client, fill);
});
afterAll(async () => {
  await client.close();
  await node.close();
  rmSync(directory, { recursive: true });
});

describe("a shape through Kvorum's client", () => {
  it.each(shapes)('$name makes all its writes, and no call fails', async (shape) => {
    const before = await client.keys({ limit: 1 });
    expect(await runShape(client, { ...shape, calls: CALLS })).toMatchObject({ failed: 0, firstError: null });
    const after = await client.keys({ limit: 1 });
    const revisions = { put: 1, update: 1, lease: 2, get: 0, list: 0, count: 0 }[shape.op];
    expect(after.revision - before.revision).toBe(CALLS * revisions);
  });

  it.each(['get', 'list', 'count'] as const)('%s of missing keys counts as failed', async (op) => {
    const result = await runShape(client, { ...fill, op, prefix: 'missing/', calls: CALLS });
    expect(result).toMatchObject({ failed: CALLS, firstError: expect.stringContaining('read 0 keys') as string });
  });

  it('ends its watchers if a put fails', async () => {
    const result = await runShape(client, { ...fill, valueBytes: 2 ** 21, calls: 1, watchers: 2 });
    expect(result.failed).toBe(3);
  });
});
