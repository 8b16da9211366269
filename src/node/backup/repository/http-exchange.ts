/** One HTTP request to S3 or to a source of its credentials, and the fields of an XML answer. */
import http from 'node:http';
import https from 'node:https';

/** A page of 1,000 keys with 1,024 escaped bytes each fits. */
const MAX_TEXT_BYTES = 16 * 1024 * 1024;

export interface Exchange {
  readonly method: string;
  readonly url: URL;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array | string | undefined;
  /** Time without any bytes after which the server counts as gone. */
  readonly idleMs: number;
  readonly ca?: Buffer | undefined;
  /** True for an address of this machine or its host, which no proxy can reach. */
  readonly isDirect?: boolean;
  readonly signal: AbortSignal | undefined;
}

/** Resolves with the head of the response. Follows no redirect, which would pass credentials on. */
export function exchange({ url, body, idleMs, isDirect, ...options }: Exchange): Promise<http.IncomingMessage> {
  return new Promise((resolve, reject) => {
    const agent = isDirect === true ? false : undefined;
    const request = (url.protocol === 'https:' ? https : http).request(url, { ...options, agent, timeout: idleMs });
    request.on('timeout', () => request.destroy(new Error(`no answer for ${idleMs / 1000} s`)));
    request.on('error', reject).on('response', resolve).end(body);
  });
}

export async function textOf(response: http.IncomingMessage): Promise<string> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of response as AsyncIterable<Buffer>) {
    bytes += chunk.length;
    if (bytes > MAX_TEXT_BYTES) throw new Error('the answer is too large');
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}

/** Returns the raw content of each element of this name. S3's answers nest no name in itself. */
export function elementsOf(xml: string, name: string): string[] {
  return xml
    .split(`<${name}>`)
    .slice(1)
    .map((rest) => rest.split(`</${name}>`)[0]!);
}

const ENTITIES: Readonly<Record<string, string>> = { amp: '&', lt: '<', gt: '>', quot: '"', apos: "'" };

/** Returns the text of the first element of this name; '' if there is none. */
export function fieldOf(xml: string, name: string): string {
  return (elementsOf(xml, name)[0] ?? '').replaceAll(
    /&(?:(amp|lt|gt|quot|apos)|#(x[\da-fA-F]{1,5}|\d{1,6}));/gu,
    (_, entity?: string, number?: string) =>
      entity === undefined ? String.fromCodePoint(Number(`0${number}`)) : ENTITIES[entity]!,
  );
}
