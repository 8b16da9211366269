/** Writes the keys of one revision to standard output. Memory holds one page. */
import { MAX_PAGE } from '../../src/api/limits.ts';
import { bytes, type Client } from '../../src/client/index.ts';
import { bytesToKey } from '../../src/kv/keys.ts';
import { write } from '../output/output.ts';
import { progressLines, showKey } from '../output/undo-output.ts';
import { DEFAULT_TYPE, isOwnedKey, WRITABLE_TYPE } from '../undo/undo-plan.ts';
import { entryLine, FILE_LIMITS, MAX_FILE_BYTES, MAX_FILE_KEYS } from './key-file.ts';

export interface Exported {
  readonly revision: number;
  readonly exported: number;
  readonly skipped: number;
}

/** After an error, the JSON lacks its end, so no import takes it for complete. */
export async function runExport(
  client: Client,
  prefix: string | Uint8Array,
  revision: number | undefined,
): Promise<Exported> {
  const progress = progressLines();
  const list = { prefix, limit: MAX_PAGE };
  let page = await client.with(bytes).list({ ...list, revision });
  const result = { revision: revision ?? page.revision, exported: 0, skipped: 0 };
  let fileBytes = 0;
  for (let text = '{"entries": ['; ; text = '') {
    for (const { keyBytes, value, contentType, lease } of page.entries) {
      const key = bytesToKey(keyBytes);
      if (lease !== null || isOwnedKey(key)) result.skipped++;
      else text += `${result.exported++ === 0 ? '' : ','}\n  ${entryLine(keyBytes, value, typeOf(key, contentType))}`;
    }
    if (page.nextCursor === null) text += '\n]}\n';
    await write(text);
    fileBytes += Buffer.byteLength(text);
    if (page.nextCursor === null) break;
    progress('writing', result.exported + result.skipped, page.count);
    page = await client.with(bytes).list({ ...list, cursor: page.nextCursor });
  }
  if (fileBytes > MAX_FILE_BYTES || result.exported > MAX_FILE_KEYS) {
    console.error(
      `kvorum: warning: an import takes at most ${FILE_LIMITS}: export longer prefixes, or save a snapshot`,
    );
  }
  return result;
}

function typeOf(key: string, contentType: string | null): string {
  if (contentType === null || WRITABLE_TYPE.test(contentType)) return contentType ?? DEFAULT_TYPE;
  console.error(`kvorum: warning: ${showKey(key)} loses its content type, which is not printable ASCII`);
  return DEFAULT_TYPE;
}
