/** Writes the keys of one revision to standard output. Memory holds one page. */
import { printableKey, write, type JsonEntry } from '../output/output.ts';
import { progressLines } from '../output/undo-output.ts';
import { callJson, type Connection, type Request } from '../requests/client.ts';
import { DEFAULT_TYPE, isOwnedKey, WRITABLE_TYPE } from '../undo/undo-plan.ts';
import { setV8Flag } from '../v8/v8-flags.ts';
import { entryLine, FILE_LIMITS, MAX_FILE_BYTES, MAX_FILE_KEYS } from './key-file.ts';

/** Keys of a page: few enough to be freed by the next collection of the young generation. */
const PAGE_KEYS = 250;
/** A shorter export ends before the heap grows, so it needs no flag of V8. */
const LONG_KEYS = 5000;

interface Page {
  readonly revision: number;
  readonly entries: readonly JsonEntry[];
  readonly count: number;
  readonly nextCursor: string | null;
}

export interface Exported {
  readonly revision: number;
  readonly exported: number;
  readonly skipped: number;
}

/** After an error, the JSON lacks its end, so no import takes it for complete. */
export async function runExport(
  connection: Connection,
  range: Request['query'],
  revision: number | undefined,
): Promise<Exported> {
  const progress = progressLines();
  const read = async (position: Request['query']): Promise<Page> =>
    (await callJson(connection, {
      method: 'GET',
      path: '/v1/kv',
      query: { ...range, ...position, limit: PAGE_KEYS },
    })) as Page;
  let page = await read({ revision });
  // Otherwise V8 enlarges the heap during a long export, only to hold more garbage.
  if (page.count > LONG_KEYS) setV8Flag('semi-space-growth-factor', 1, 2);
  const result = { revision: revision ?? page.revision, exported: 0, skipped: 0 };
  let fileBytes = 0;
  for (let text = '{"entries": ['; ; text = '') {
    for (const entry of page.entries) {
      const key =
        entry.keyEncoding === 'base64url' ? Buffer.from(entry.key, 'base64url').toString('latin1') : entry.key;
      if (entry.lease !== null || isOwnedKey(key)) result.skipped++;
      else text += `${result.exported++ === 0 ? '' : ','}\n  ${entryLine(entry, typeOf(entry))}`;
    }
    if (page.nextCursor === null) text += '\n]}\n';
    await write(text);
    fileBytes += Buffer.byteLength(text);
    if (page.nextCursor === null) break;
    progress('writing', result.exported + result.skipped, page.count);
    page = await read({ cursor: page.nextCursor });
  }
  if (fileBytes > MAX_FILE_BYTES || result.exported > MAX_FILE_KEYS) {
    console.error(
      `kvorum: warning: an import takes at most ${FILE_LIMITS}: export longer prefixes, or save a snapshot`,
    );
  }
  return result;
}

function typeOf(entry: JsonEntry): string {
  const contentType = entry.contentType ?? DEFAULT_TYPE;
  if (WRITABLE_TYPE.test(contentType)) return contentType;
  console.error(`kvorum: warning: ${printableKey(entry)} loses its content type, which is not printable ASCII`);
  return DEFAULT_TYPE;
}
