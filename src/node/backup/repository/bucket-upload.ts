/**
 * BucketUpload sends a small file with one request, and a large file in parts. Memory holds only
 * the parts that are being sent, and their buffers are used again.
 */
import { createHash } from 'node:crypto';

import {
  AbortMultipartUploadCommand,
  CompleteMultipartUploadCommand,
  CreateMultipartUploadCommand,
  PutObjectCommand,
  UploadPartCommand,
  type S3Client,
} from '@aws-sdk/client-s3';

import { KvorumError } from '../../../errors.ts';
import { failure, type SnapshotTarget } from './repository.ts';
import type { S3Session } from './s3-session.ts';

/** S3 takes 10,000 parts of at least 5 MiB, and some servers only parts of one size. */
export const PART_BYTES = 8 * 1024 * 1024;

export interface S3Object {
  readonly Bucket: string;
  readonly Key: string;
}

export class BucketUpload implements SnapshotTarget {
  readonly #session: S3Session;
  readonly #object: S3Object;
  readonly #maxParts: number;
  /** Parts on their way, oldest first. Each resolves with its buffer. */
  readonly #sending: Promise<Buffer<ArrayBuffer>>[] = [];
  #part = Buffer.allocUnsafeSlow(PART_BYTES);
  #length = 0;
  #md5 = createHash('md5');
  #uploadId: string | undefined;
  readonly #tags: string[] = [];

  constructor(session: S3Session, object: S3Object, maxParts: number) {
    this.#session = session;
    this.#object = object;
    this.#maxParts = maxParts;
  }

  async write(bytes: Uint8Array): Promise<void> {
    for (let from = 0; from < bytes.length;) {
      if (this.#length === PART_BYTES) await this.#sendPart();
      const piece = bytes.subarray(from, from + PART_BYTES - this.#length);
      this.#part.set(piece, this.#length);
      this.#md5.update(piece);
      this.#length += piece.length;
      from += piece.length;
    }
  }

  async finish(): Promise<void> {
    if (this.#uploadId === undefined) {
      await this.#store('ETag', (s3) => s3.send(new PutObjectCommand({ ...this.#object, ...this.#take() })));
      return;
    }
    await this.#sendPart();
    await Promise.all(this.#sending);
    const Parts = this.#tags.map((ETag, at) => ({ ETag, PartNumber: at + 1 }));
    const input = { ...this.#object, UploadId: this.#uploadId, MultipartUpload: { Parts } };
    await this.#store('ETag', (s3) => s3.send(new CompleteMultipartUploadCommand(input)));
  }

  async discard(): Promise<void> {
    await Promise.allSettled(this.#sending);
    if (this.#uploadId !== undefined) await abortUpload(this.#session, this.#object, this.#uploadId);
  }

  async #sendPart(): Promise<void> {
    this.#uploadId ??= await this.#store('UploadId', (s3) => s3.send(new CreateMultipartUploadCommand(this.#object)));
    const [PartNumber, part] = [this.#tags.push(''), this.#part];
    const input = { ...this.#object, UploadId: this.#uploadId, PartNumber, ...this.#take() };
    const sent = this.#store('ETag', (s3) => s3.send(new UploadPartCommand(input))).then((tag) => {
      this.#tags[PartNumber - 1] = tag;
      return part;
    });
    // A later `write`, or `finish`, reports the failure.
    void Promise.allSettled([sent]);
    const isFull = this.#sending.push(sent) === this.#maxParts;
    this.#part = isFull ? await this.#sending.shift()! : Buffer.allocUnsafeSlow(PART_BYTES);
  }

  /**
   * Resolves with a field of the result. Only that field confirms the request, because S3 sends the
   * status 200 before it knows the outcome, and a proxy may send a page of its own.
   */
  async #store<Field extends string>(
    field: Field,
    send: (s3: S3Client) => Promise<{ readonly [Name in Field]?: string | undefined }>,
  ): Promise<string> {
    const action = `store s3://${this.#object.Bucket}/${this.#object.Key}`;
    const value = (await this.#session.call(action, send))[field];
    if (value !== undefined) return value;
    throw failure(
      'unreachable',
      `cannot ${action}: the server has not confirmed it, because its response has no ${field}`,
    );
  }

  /** Returns the buffered bytes, which stay valid until their buffer is used again. */
  #take(): { readonly Body: Buffer; readonly ContentMD5: string } {
    // A bucket with Object Lock requires the checksum.
    const content = { Body: this.#part.subarray(0, this.#length), ContentMD5: this.#md5.digest('base64') };
    this.#length = 0;
    this.#md5 = createHash('md5');
    return content;
  }
}

/** Deletes the parts of an upload, if it still exists. */
export async function abortUpload(session: S3Session, object: S3Object, UploadId: string | undefined): Promise<void> {
  const command = new AbortMultipartUploadCommand({ ...object, UploadId });
  await session
    .call(`abort the upload of s3://${object.Bucket}/${object.Key}`, (s3) => s3.send(command))
    .catch(unless(404));
}

/** Returns a function that throws its error, unless the server has sent one of these statuses. */
export function unless(...statuses: readonly number[]): (error: unknown) => void {
  return (error) => {
    if (!KvorumError.is(error) || !statuses.includes(error.details['status'] as number)) throw error;
  };
}
