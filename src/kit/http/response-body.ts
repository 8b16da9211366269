/** Reads the body of a response as JSON, text or bytes, as its content type says. */
import { KvorumError } from '../../errors.ts';

export interface ResponseBody {
  /** Parsed JSON, text or a `Uint8Array`. Null for an empty body. */
  readonly body: unknown;
  /** Null if the body is no text. */
  readonly text: string | null;
  /** The response claims to be JSON, but is not. */
  readonly isMalformed: boolean;
}

const JSON_TYPE = /^application\/(?:[\w.-]+\+)?json\b/iu;
const TEXT_TYPE = /^(?:$|text\/|[^;]*(?:json[l5]?|[/+]xml|yaml|csv|jwt|script|graphql|urlencoded)\s*(?:;|$))/iu;
const CHARSET = /;\s*charset="?([\w.:-]+)/iu;

export function isJsonType(contentType: string): boolean {
  return JSON_TYPE.test(contentType);
}

/** Throws ERR_TOO_LARGE for more than `limit` bytes. `what` names the request in that error. */
export async function readBody(response: Response, limit: number, what: string): Promise<ResponseBody> {
  const bytes = await readBytes(response, limit, what);
  if (bytes.length === 0) return { body: null, text: '', isMalformed: false };
  const type = response.headers.get('content-type') ?? '';
  const isJson = isJsonType(type);
  const text = isJson || TEXT_TYPE.test(type) ? textOf(bytes, type) : null;
  if (!isJson || text === null) return { body: text ?? bytes, text, isMalformed: isJson };
  try {
    return { body: JSON.parse(text), text, isMalformed: false };
  } catch {
    return { body: text, text, isMalformed: true };
  }
}

/**
 * Returns null rather than replacement characters. Many servers call their UTF-8 "ISO-8859-1", and
 * other text is almost never valid UTF-8, so UTF-8 goes first unless the charset is UTF-16.
 */
function textOf(bytes: Uint8Array, type: string): string | null {
  const charset = CHARSET.exec(type)?.[1];
  const utf8 = /^utf-16/iu.test(charset ?? '') ? null : decoded(bytes, 'utf-8');
  return utf8 ?? (charset === undefined ? null : decoded(bytes, charset));
}

function decoded(bytes: Uint8Array, charset: string): string | null {
  try {
    return new TextDecoder(charset, { fatal: true }).decode(bytes);
  } catch {
    // The charset is unknown, or the bytes are not valid in it.
    return null;
  }
}

async function readBytes(response: Response, limit: number, what: string): Promise<Uint8Array> {
  const reader = response.body?.getReader();
  const parts: Uint8Array[] = [];
  let length = 0;
  for (let part = await reader?.read(); part?.done === false; part = await reader!.read()) {
    const bytes = part.value as Uint8Array;
    length += bytes.byteLength;
    if (length > limit) {
      await reader!.cancel();
      throw new KvorumError('ERR_TOO_LARGE', `the answer to ${what} is longer than maxResponseBytes (${limit})`, {
        outcome: 'unknown',
        details: { limit },
      });
    }
    parts.push(bytes);
  }
  // A small `Buffer` shares its memory with other data.
  return new Uint8Array(Buffer.concat(parts));
}
