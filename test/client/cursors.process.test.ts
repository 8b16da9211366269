/**
 * A list returns only keys of the range that its call names, whatever its cursor says. The cases
 * edit and exchange cursors, as the user of a browser can.
 */
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { accessOf } from '../../src/api/access.ts';
import { connect, type Client } from '../../src/client/index.ts';
import { KvorumError } from '../../src/errors.ts';
import * as current from '../../src/index.ts';
import { needs } from '../support/needs.ts';
import { history, releasedVersion } from '../support/processes/released-version.ts';
import * as fc from '../support/property.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

/** The last release whose nodes take the range from the cursor. Over HTTP, they are not refused. */
const UNCHECKED_RELEASE = '857dea3';
const SECRET = 'an example secret of 32 letters.';
const PERMITTED = 'mine/';
const SCOPES = ['', 'mine/', 'mine/bob/'];
const KEYS = ['a', 'mine', 'mine/ann/1', 'mine/ann/2', 'mine/ann/x/1', 'mine/bob', 'mine/bob/1', 'mine/bob/2']
  .concat('mine/bob/x/1', 'mine/bob/x/2', 'mine/bob0', 'mine/ü/1', 'mine/ü/2', 'payments/1', 'payments/2')
  .toSorted();
const BOUNDS = [...new Set(KEYS.flatMap((key) => [key, key.replace(/[^/]*$/u, ''), key.replace(/\/[^/]*$/u, '0')]))];

interface Range {
  readonly prefix?: string;
  readonly start?: string;
  readonly end?: string;
}

interface Call extends Range {
  readonly limit: number;
  readonly cursor?: string;
}

interface Page {
  /** Keys and folders, with their scope. */
  readonly names: readonly string[];
  readonly nextCursor: string | null;
}

/** One way to list keys. */
interface Way {
  readonly name: string;
  readonly scope: string;
  /** Prefix that the policy permits. */
  readonly permitted: string;
  readonly hasDelimiter?: true;
  list(call: Call): Promise<Page>;
}

const asBytes = (text: string): string => Buffer.from(text).toString('latin1');
const asText = (bytes: string): string => Buffer.from(bytes, 'latin1').toString();

function isInside(key: string, { scope, permitted }: Way, { prefix = '', start = '', end = '' }: Range): boolean {
  const inner = key.slice(scope.length);
  const isNamed = inner.startsWith(prefix) && inner >= start && (end === '' || inner < end);
  return key.startsWith(scope) && key.startsWith(permitted) && isNamed;
}

function waysOfClient(name: string, client: Client, permitted = ''): Way[] {
  return SCOPES.map((scope) => ({
    name: `${name} in "${scope}"`,
    scope,
    permitted,
    async list(call) {
      const { entries, nextCursor } = await (scope === '' ? client : client.scoped(scope)).list(call);
      // Each value is its whole key.
      return { names: entries.map(({ value }) => value), nextCursor };
    },
  }));
}

/** Ways in which only the node checks the cursor. */
function waysOfNode(node: current.EmbeddedNode, tokens: Readonly<Record<string, string>>): Way[] {
  return [{}, { delimiter: '/' }].flatMap((more) => {
    const common = { scope: '', ...('delimiter' in more && { hasDelimiter: true as const }) };
    const direct: Way = {
      ...common,
      name: `node.list ${JSON.stringify(more)}`,
      permitted: '',
      async list(call) {
        const { entries, folders = [], nextCursor } = await node.list({ ...call, ...more });
        return {
          names: [...entries.map(({ key }) => key), ...folders.map(({ prefix }) => prefix)].map(asText),
          nextCursor,
        };
      },
    };
    const overHttp = Object.entries(tokens).map(([permitted, token]): Way => ({
      ...common,
      name: `GET /v1/kv ${JSON.stringify(more)} for "${permitted}"`,
      permitted,
      async list(call) {
        const query = new URLSearchParams({ ...call, ...more, limit: String(call.limit) });
        const response = await fetch(`${node.url}/v1/kv?${query.toString()}`, {
          headers: { authorization: `Bearer ${token}` },
        });
        const body = (await response.json()) as Record<string, never>;
        if (!response.ok) throw new KvorumError(body['code']!, body['detail']!);
        const parts: readonly { key?: string; prefix?: string }[] = [body['entries']!, body['folders'] ?? []].flat();
        return { names: parts.map(({ key, prefix }) => key ?? prefix!), nextCursor: body['nextCursor']! };
      },
    }));
    return [direct, ...overHttp];
  });
}

/** A range inside of the scope of the way. With a delimiter, only a prefix is allowed. */
function rangeIn({ scope, hasDelimiter }: Way): fc.Arbitrary<Range> {
  const inner = BOUNDS.filter((bound) => bound.startsWith(scope)).map((bound) => bound.slice(scope.length));
  const folders = inner.filter((bound) => bound === '' || bound.endsWith('/'));
  const bound = fc.oneof(fc.constantFrom(...inner), fc.constantFrom(...folders));
  const ofPrefix = fc.record({ prefix: bound }, { requiredKeys: [] });
  return hasDelimiter ? ofPrefix : fc.oneof(ofPrefix, fc.record({ start: bound, end: bound }, { requiredKeys: [] }));
}

const position = fc.constantFrom(...BOUNDS.map(asBytes));
const edits = fc.oneof(
  fc.constant({}),
  fc.record({ after: position, start: position, end: fc.option(position) }, { requiredKeys: [] }),
);
/** Ways to write a cursor that a lenient decoder reads, and a strict one does not. */
const disguises = fc.constantFrom<(text: string) => string>(
  (text) => text,
  (text) => `"${text}"`,
  (text) => `${text.slice(0, 5)} !\n${text.slice(5)}`,
  (text) => `${text}=WzEsMl0`,
  (text) => String.fromCharCode(0x100 + text.charCodeAt(0)) + text.slice(1),
);

function edited(cursor: string, scope: string, changes: object, disguise: (text: string) => string): string {
  const json = Buffer.from(cursor.split('.').at(-1)!, 'base64url').toString();
  const [version, revision, count, after, start, end] = JSON.parse(json) as unknown[];
  const fields = Object.values({ version, revision, count, after, start, end, ...changes });
  const text = disguise(Buffer.from(JSON.stringify(fields)).toString('base64url'));
  return scope === '' ? text : `${Buffer.from(scope).toString('base64url')}.${text}`;
}

async function pageOrRefusal(way: Way, call: Call): Promise<Page | null> {
  try {
    return await way.list(call);
  } catch (error) {
    if (KvorumError.is(error, 'ERR_INVALID_ARGUMENT') || KvorumError.is(error, 'ERR_FORBIDDEN')) return null;
    throw error;
  }
}

describe.for([
  ['this version', null],
  ['0.8.0', UNCHECKED_RELEASE],
] as const)('at a node of %s', ([, commit]) => {
  const directory = suiteDirectory();
  const options = commit === null ? {} : needs(history(commit));
  const cleanups: (() => unknown)[] = [];
  const ways: Way[] = [];
  let root: Client;

  beforeAll(async () => {
    const released = commit === null ? null : releasedVersion(commit);
    cleanups.push(() => released?.remove());
    const load = async <T>(file: string): Promise<T> => (await import(join(released!.root, 'src', file))) as T;
    const { startNode } = released === null ? current : await load<typeof current>('index.ts');
    const node = await startNode({ dataDir: directory, secret: SECRET, http: { port: 0 } });
    cleanups.push(() => node.close());
    const access = (
      released === null ? accessOf : (await load<{ accessOf: typeof accessOf }>('api/access.ts')).accessOf
    )(node)!;
    await access.apply({
      enforce: true,
      principals: { shop: { read: [PERMITTED] }, root: { roles: ['admin'], write: [''] } },
    });
    const tokens = {
      '': (await access.createToken('root')).token,
      [PERMITTED]: (await access.createToken('shop')).token,
    };
    for (const [permitted, token] of Object.entries(tokens)) {
      for (const endpoint of released === null ? [node.url!, `kvorum://${node.address}`] : [node.url!]) {
        const client = connect(endpoint, { token });
        cleanups.push(() => client.close());
        ways.push(...waysOfClient(`${endpoint} for "${permitted}"`, client, permitted));
        root ??= client;
      }
    }
    if (released === null) ways.push(...waysOfClient('embedded', node.client()), ...waysOfNode(node, tokens));
    for (const key of KEYS) await root.put(key, key);
  });

  afterAll(async () => {
    for (const cleanup of cleanups.toReversed()) await cleanup();
  });

  test('no edited or exchanged cursor lists a key outside of the named range', options, async () => {
    const sources = await Promise.all(BOUNDS.map((prefix) => root.list({ prefix, limit: 1 })));
    // Null stands for the cursor of the same call.
    const cursors = fc.oneof(
      fc.constant(null),
      fc.constantFrom(...sources.flatMap(({ nextCursor }) => nextCursor ?? [])),
    );
    for (const way of ways) {
      let served = 0;
      const property = fc.property(rangeIn(way), cursors, edits, disguises, async (range, other, edit, disguise) => {
        const source = other ?? (await pageOrRefusal(way, { ...range, limit: 1 }))?.nextCursor;
        if (!source) return;
        const page = await pageOrRefusal(way, {
          ...range,
          limit: 100,
          cursor: edited(source, way.scope, edit, disguise),
        });
        if (page !== null) served++;
        expect(page?.names.filter((name) => !isInside(name, way, range)) ?? [], way.name).toEqual([]);
      });
      await fc.assert(property, { numRuns: 200 });
      expect(served, way.name).toBeGreaterThan(0);
    }
  });

  test('the cursors of a list continue it, with its range or a moved start', options, async () => {
    for (const way of ways.filter(({ hasDelimiter }) => !hasDelimiter)) {
      const styles = fc.constantFrom('same', 'moved');
      const property = fc.property(
        rangeIn(way),
        fc.integer({ min: 1, max: 4 }),
        styles,
        async (range, limit, style) => {
          const names: string[] = [];
          let page = await pageOrRefusal(way, { ...range, limit });
          if (page === null) return;
          for (names.push(...page.names); page.nextCursor !== null; names.push(...page.names)) {
            const moved = { start: `${names.at(-1)!.slice(way.scope.length)}\0` };
            page = await way.list({
              ...{ same: { prefix: '', ...range }, moved }[style],
              limit,
              cursor: page.nextCursor,
            });
          }
          expect(names, way.name).toEqual(KEYS.filter((key) => isInside(key, way, range)));
        },
      );
      await fc.assert(property, { numRuns: 20 });
    }
  });

  test('the cursor of one customer is refused in the list of another', options, async () => {
    const { nextCursor } = await root.list({ prefix: 'mine/ann/', limit: 1 });
    await expect(root.list({ prefix: 'mine/bob/', cursor: nextCursor! })).rejects.toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
      message: expect.stringContaining('the cursor reaches outside of the range'),
    });
  });

  test('over HTTP, a prefix with a start and an end lists the keys that fit all three', options, async () => {
    const range = { prefix: 'mine/bob/', start: 'mine/bob/2', end: 'mine/bob/x/2', limit: 1 };
    const first = await root.keys(range);
    const second = await root.keys({ ...range, cursor: first.nextCursor! });
    expect([...first.entries, ...second.entries].map(({ key }) => key)).toEqual(['mine/bob/2', 'mine/bob/x/1']);
    expect(second.nextCursor).toBeNull();
    expect(await root.count({ prefix: 'mine/bob/', start: 'payments/' })).toBe(0);
  });

  test('any name as `after` keeps a list of locks in its prefix and its scope', options, async () => {
    const locks = await Promise.all(KEYS.map((name) => root.lock(name)));
    const bound = fc.constantFrom(...BOUNDS, 'bob/', 'x/');
    const property = fc.property(fc.constantFrom(...SCOPES), bound, bound, async (scope, prefix, after) => {
      const listed = await (scope === '' ? root : root.scoped(scope)).locks.list({ prefix, after });
      const expected = KEYS.filter((name) => name.startsWith(scope + prefix) && name > scope + after);
      expect(listed.map(({ name }) => scope + name)).toEqual(expected);
    });
    await fc.assert(property);
    await Promise.all(locks.map((lock) => lock.release()));
  });

  test('in a scope, a cursor continues a list of services', options, async () => {
    const shop = root.scoped('mine/');
    const prefix = '_kvorum/services/';
    const registrations = await Promise.all(
      ['a', 'b'].map((instance) => shop.services.register('carts', { address: `${instance}:80`, instance })),
    );
    const { nextCursor } = await shop.keys({ prefix, limit: 1 });
    expect((await shop.keys({ prefix, cursor: nextCursor! })).entries).toMatchObject([{ key: `${prefix}carts/b` }]);
    await Promise.all(registrations.map((registration) => registration.close()));
  });
});
