/** Lists of the HTTP API, which come in pages. */
import type { Connection, Request } from '../requests/client.ts';

/** Returns the items of `field` on all pages. `next` of a page is `after` of the following page. */
export async function allPages<T>(
  connection: Connection,
  path: string,
  field: string,
  query: Request['query'] = {},
): Promise<readonly T[]> {
  const { callJson } = await import('../requests/client.ts');
  const all: T[] = [];
  for (let after: string | null | undefined; after !== null;) {
    const page = (await callJson(connection, { method: 'GET', path, query: { ...query, after } })) as {
      readonly next: string | null;
    } & Readonly<Record<string, readonly T[]>>;
    all.push(...page[field]!);
    after = page.next;
  }
  return all;
}
