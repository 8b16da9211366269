/** Converts the cursors of lists to text and back. The text is opaque to users. */
import { CURSOR_VERSION, invalidCursor, readCursor, type Cursor } from '../../base/list-cursor.ts';

export type { Cursor };

export function encodeCursor({ revision, after, start, end, count }: Cursor): string {
  const fields = [CURSOR_VERSION, revision, count, after, start, end];
  return Buffer.from(JSON.stringify(fields), 'utf8').toString('base64url');
}

/** Throws ERR_INVALID_ARGUMENT for text that `encodeCursor` did not make. */
export function decodeCursor(text: string): Cursor {
  const cursor = typeof text === 'string' ? readCursor(text) : null;
  if (cursor === null) throw invalidCursor();
  return cursor;
}
