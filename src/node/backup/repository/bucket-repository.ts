/** Backups under a prefix in a bucket of S3. Memory holds the parts that are being uploaded. */
import { createHash } from 'node:crypto';
import { KvorumError, messageOf } from '../../../errors.ts';
import type { BucketAddress } from '../../options/backup-options.ts';
import type { Variables } from './aws-credentials.ts';
import { BucketClient, payloadOf, type Payload } from './bucket-client.ts';
import { elementsOf, fieldOf } from './http-exchange.ts';
import { failure, type Leftover, type Repository, type SnapshotTarget } from './repository.ts';

/** S3 takes 10,000 parts of at least 5 MiB, and some servers only parts of one size. */
export const PART_BYTES = 8 * 1024 * 1024;
/** Parts in memory for an urgent upload. With one, writer and server wait for each other. */
const URGENT_PARTS = 4;
/** Limit on the continuations of one download. */
const MAX_RESUMES = 20;

export class BucketRepository implements Repository {
  readonly #client: BucketClient;
  readonly #bucket: string;
  readonly #prefix: string;

  /** Throws ERR_CONFIG. */
  constructor({ bucket, key }: BucketAddress, variables: Variables, signal?: AbortSignal, timeLeftMs?: () => number) {
    this.#client = new BucketClient(bucket, variables, signal, timeLeftMs);
    this.#bucket = bucket;
    this.#prefix = key === '' ? '' : `${key}/`;
  }

  addressOf(name: string): string {
    return `s3://${this.#bucket}/${this.#prefix}${name}`;
  }

  async *list(): AsyncGenerator<string, void, undefined> {
    const next = { 'continuation-token': 'NextContinuationToken' };
    for await (const item of this.#items({ 'list-type': '2', delimiter: '/' }, 'ListBucketResult', 'Contents', next)) {
      yield item.name;
    }
  }

  async *leftovers(): AsyncGenerator<Leftover, void, undefined> {
    const next = { 'key-marker': 'NextKeyMarker', 'upload-id-marker': 'NextUploadIdMarker' };
    try {
      for await (const { name, xml } of this.#items({ uploads: '' }, 'ListMultipartUploadsResult', 'Upload', next)) {
        yield { name, discard: () => this.#delete(name, { uploadId: fieldOf(xml, 'UploadId') }) };
      }
    } catch (error) {
      // Not every server can list uploads, and rclone answers 404 if there are none.
      if (!hasStatus(error, 501) && !hasStatus(error, 404)) throw error;
    }
  }

  /** Reads all pages of a list. `next`: each parameter of the next page, and its field. */
  async *#items(
    first: Readonly<Record<string, string>>,
    root: string,
    element: string,
    next: Readonly<Record<string, string>>,
  ): AsyncGenerator<{ readonly name: string; readonly xml: string }, void, undefined> {
    const prefix = this.#prefix;
    for (let position = {}; ;) {
      const { text } = await this.#client.call({ method: 'GET', key: '', query: { ...first, prefix, ...position } });
      // The page of a proxy must not pass for an empty list.
      if (!text.includes(`<${root}`)) throw failure('refused', `the server of ${this.addressOf('')} is not S3`);
      for (const xml of elementsOf(text, element)) {
        const key = fieldOf(xml, 'Key');
        if (key.startsWith(prefix)) yield { name: key.slice(prefix.length), xml };
      }
      if (fieldOf(text, 'IsTruncated') !== 'true') return;
      const after = Object.fromEntries(Object.entries(next).map(([name, field]) => [name, fieldOf(text, field)]));
      if (JSON.stringify(after) === JSON.stringify(position)) {
        throw failure('refused', `the list of ${this.addressOf('')} repeats a page`);
      }
      position = after;
    }
  }

  /** Continues a download that breaks. The checksums of a snapshot show if the object changed. */
  async *read(name: string): AsyncGenerator<Uint8Array, void, undefined> {
    const key = this.#prefix + name;
    for (let offset = 0, resumes = 0; ; resumes++) {
      const from = offset;
      const headers = from === 0 ? {} : { range: `bytes=${from}-` };
      const response = await this.#client.open({ method: 'GET', key, headers });
      try {
        if (from > 0 && response.statusCode !== 206) throw new Error('the server cannot continue a download');
        for await (const bytes of response as AsyncIterable<Buffer>) {
          offset += bytes.length;
          yield bytes;
        }
        return;
      } catch (error) {
        if (offset > from && resumes < MAX_RESUMES) continue;
        throw failure('unreachable', `cannot read ${this.addressOf(name)}: ${messageOf(error)}`);
      } finally {
        response.destroy();
      }
    }
  }

  create(name: string, isUrgent = false): Promise<SnapshotTarget> {
    const abort = (uploadId: string): Promise<void> => this.#delete(name, { uploadId });
    return Promise.resolve(new Upload(this.#client, this.#prefix + name, abort, isUrgent ? URGENT_PARTS : 1));
  }

  delete(name: string): Promise<void> {
    return this.#delete(name, {});
  }

  async #delete(name: string, query: Readonly<Record<string, string>>): Promise<void> {
    await this.#client.call({ method: 'DELETE', key: this.#prefix + name, query }).catch((error: unknown) => {
      if (!hasStatus(error, 404)) throw error;
    });
  }
}

function hasStatus(error: unknown, status: number): boolean {
  return KvorumError.is(error) && error.details['status'] === status;
}

/** Sends a small file with one request, and a large one in parts. */
class Upload implements SnapshotTarget {
  readonly #client: BucketClient;
  readonly #key: string;
  readonly #abort: (uploadId: string) => Promise<void>;
  readonly #maxParts: number;
  /** Parts on their way, oldest first. Each resolves with its buffer. */
  readonly #sending: Promise<Buffer<ArrayBuffer>>[] = [];
  #part = Buffer.allocUnsafeSlow(PART_BYTES);
  #length = 0;
  #hashes = [createHash('sha256'), createHash('md5')] as const;
  #uploadId: string | null = null;
  readonly #tags: string[] = [];

  constructor(client: BucketClient, key: string, abort: (uploadId: string) => Promise<void>, maxParts: number) {
    this.#maxParts = maxParts;
    this.#client = client;
    this.#key = key;
    this.#abort = abort;
  }

  async write(bytes: Uint8Array): Promise<void> {
    for (let from = 0; from < bytes.length;) {
      if (this.#length === PART_BYTES) await this.#sendPart();
      const piece = bytes.subarray(from, from + PART_BYTES - this.#length);
      this.#part.set(piece, this.#length);
      for (const hash of this.#hashes) hash.update(piece);
      this.#length += piece.length;
      from += piece.length;
    }
  }

  async finish(): Promise<void> {
    const key = this.#key;
    if (this.#uploadId === null) return void (await this.#client.call({ method: 'PUT', key, payload: this.#take() }));
    await this.#sendPart();
    await Promise.all(this.#sending);
    const parts = this.#tags.map((tag, at) => `<Part><PartNumber>${at + 1}</PartNumber><ETag>${tag}</ETag></Part>`);
    const payload = payloadOf(`<CompleteMultipartUpload>${parts.join('')}</CompleteMultipartUpload>`);
    await this.#client.call({ method: 'POST', key, query: { uploadId: this.#uploadId }, payload });
  }

  async discard(): Promise<void> {
    await Promise.allSettled(this.#sending);
    if (this.#uploadId !== null) await this.#abort(this.#uploadId);
  }

  async #sendPart(): Promise<void> {
    const key = this.#key;
    this.#uploadId ??= fieldOf(
      (await this.#client.call({ method: 'POST', key, query: { uploads: '' } })).text,
      'UploadId',
    );
    const [number, part] = [this.#tags.push(''), this.#part];
    const query = { partNumber: String(number), uploadId: this.#uploadId };
    const sent = this.#client.call({ method: 'PUT', key, query, payload: this.#take() }).then(({ response }) => {
      this.#tags[number - 1] = response.headers.etag ?? '';
      return part;
    });
    // A later `write`, or `finish`, reports the failure.
    void Promise.allSettled([sent]);
    const isFull = this.#sending.push(sent) === this.#maxParts;
    this.#part = isFull ? await this.#sending.shift()! : Buffer.allocUnsafeSlow(PART_BYTES);
  }

  /** Returns the buffered bytes, which stay valid until their buffer is used again. */
  #take(): Payload {
    const [sha256, md5] = this.#hashes;
    const bytes = this.#part.subarray(0, this.#length);
    this.#length = 0;
    this.#hashes = [createHash('sha256'), createHash('md5')];
    return { bytes, sha256: sha256.digest('hex'), md5: md5.digest('base64') };
  }
}
