/** Turns the body of a call into one that `fetch` can send in each attempt. */
import { refuseLostData } from '../../base/stored-json.ts';
import { invalidOption } from '../../errors.ts';
import { isJsonType } from './response-body.ts';

export type RequestBody = string | Uint8Array<ArrayBuffer> | URLSearchParams | FormData | Blob | null;

/** Sets the content type in `headers`. Copies the body, since the caller may change it later. */
export function encodedBody(body: unknown, headers: Headers): RequestBody {
  if (body === undefined) return null;
  if (body instanceof Blob) return body;
  if (body instanceof URLSearchParams) return new URLSearchParams(body);
  if (body instanceof ArrayBuffer) return new Uint8Array(body.slice(0));
  if (ArrayBuffer.isView(body)) return new Uint8Array(new Uint8Array(body.buffer, body.byteOffset, body.byteLength));
  if (body instanceof FormData) {
    // Only `fetch` knows the boundary that this header needs.
    headers.delete('content-type');
    const copy = new FormData();
    for (const [name, value] of body) copy.append(name, value);
    return copy;
  }
  const type = headers.get('content-type');
  if (typeof body === 'string' && type !== null) return isJsonType(type) ? checkedJson(body) : body;
  if (Symbol.asyncIterator in Object(body)) {
    throw invalidOption('body', 'must be no stream, which a retry could not send again: pass a Blob or its bytes');
  }
  refuseLostData('body', body);
  if (type === null) headers.set('content-type', 'application/json');
  return JSON.stringify(body);
}

function checkedJson(text: string): string {
  try {
    JSON.parse(text);
    return text;
  } catch {
    throw invalidOption('body', 'is sent as it is, but is not the JSON that its content type says: use JSON.stringify');
  }
}
