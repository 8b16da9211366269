/** A bucket of S3 in memory, on loopback, whose requests a test can watch, hold and refuse. */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';

import { variablesFor } from './aws-variables.ts';

/** Keys in one page of a list. It is small, so that every test sees several pages. */
const PAGE = 2;

export interface Received {
  readonly method: string;
  readonly url: URL;
  readonly headers: http.IncomingHttpHeaders;
  readonly body: Buffer;
}

export class FakeBucket {
  readonly objects = new Map<string, Buffer>();
  /** Incomplete uploads by their ids. */
  readonly uploads = new Map<string, { readonly key: string; readonly parts: Buffer[] }>();
  /** Sees each request first. Returns true if it has taken it over. */
  intercept: (request: Received, response: http.ServerResponse) => boolean = () => false;
  readonly #server = http.createServer((request, response) => void this.#receive(request, response));
  #lastId = 0;

  static async start(): Promise<FakeBucket> {
    const bucket = new FakeBucket();
    await once(bucket.#server.listen(0, '127.0.0.1'), 'listening');
    return bucket;
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  get variables(): Readonly<Record<string, string>> {
    return variablesFor(this.url);
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections();
    await once(this.#server.close(), 'close');
  }

  async #receive(incoming: http.IncomingMessage, response: http.ServerResponse): Promise<void> {
    // A sender that is killed leaves half a request.
    const body = await buffer(incoming).catch(() => null);
    if (body === null) return;
    const request = {
      method: incoming.method!,
      url: new URL(incoming.url!, this.url),
      headers: incoming.headers,
      body,
    };
    if (this.intercept(request, response)) return;
    const isIntact = request.headers['x-amz-content-sha256'] === createHash('sha256').update(body).digest('hex');
    if (isIntact) this.#answer(request, response);
    else refuse(response, 400, 'XAmzContentSHA256Mismatch');
  }

  #answer({ method, url, headers, body }: Received, response: http.ServerResponse): void {
    const key = decodeURIComponent(url.pathname.split('/').slice(2).join('/'));
    const query = url.searchParams;
    const id = query.get('uploadId');
    if (key === '') return void response.end(query.has('uploads') ? this.#listUploads() : this.#list(query));
    if (query.has('uploads')) {
      this.uploads.set(String(++this.#lastId), { key, parts: [] });
      return void response.end(`<Result><UploadId>${this.#lastId}</UploadId></Result>`);
    }
    if (id !== null) {
      const parts = this.uploads.get(id)?.parts;
      if (parts === undefined) return refuse(response, 404, 'NoSuchUpload');
      if (method === 'PUT') parts[Number(query.get('partNumber')) - 1] = body;
      else this.uploads.delete(id);
      if (method === 'POST') {
        this.objects.set(key, Buffer.concat(parts));
        return void response.end('<CompleteMultipartUploadResult><ETag>"tag"</ETag></CompleteMultipartUploadResult>');
      }
    } else if (method === 'PUT') this.objects.set(key, body);
    else if (method === 'DELETE') this.objects.delete(key);
    else {
      const object = this.objects.get(key);
      if (object === undefined) return refuse(response, 404, 'NoSuchKey');
      const from = Number(/\d+/u.exec(headers.range ?? '0')![0]);
      return void response.writeHead(from > 0 ? 206 : 200).end(object.subarray(from));
    }
    response.writeHead(200, { etag: '"tag"' }).end();
  }

  #list(query: URLSearchParams): string {
    const after = query.get('continuation-token') ?? '';
    const keys = [...this.objects.keys()].filter((key) => key.startsWith(query.get('prefix')!) && key > after).sort();
    const page = keys.slice(0, PAGE).map((key) => `<Contents><Key>${key}</Key></Contents>`);
    const next = `<IsTruncated>true</IsTruncated><NextContinuationToken>${keys[PAGE - 1]}</NextContinuationToken>`;
    return `<ListBucketResult>${page.join('')}${keys.length > PAGE ? next : '<IsTruncated>false</IsTruncated>'}</ListBucketResult>`;
  }

  #listUploads(): string {
    const all = [...this.uploads].map(
      ([id, { key }]) => `<Upload><Key>${key}</Key><UploadId>${id}</UploadId></Upload>`,
    );
    return `<ListMultipartUploadsResult>${all.join('')}</ListMultipartUploadsResult>`;
  }
}

export function refuse(response: http.ServerResponse, status: number, code: string, message = ''): void {
  response.writeHead(status).end(`<Error><Code>${code}</Code><Message>${message}</Message></Error>`);
}
