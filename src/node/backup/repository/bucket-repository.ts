/** BucketRepository keeps backups under a prefix in a bucket of S3. */
import type { Readable } from 'node:stream';

import {
  DeleteObjectCommand,
  GetObjectCommand,
  ListMultipartUploadsCommand,
  ListObjectsV2Command,
} from '@aws-sdk/client-s3';

import { messageOf } from '../../../errors.ts';
import type { BucketAddress } from '../../options/backup-options.ts';
import { abortUpload, BucketUpload, unless, type S3Object } from './bucket-upload.ts';
import { failure, type Leftover, type Repository, type SnapshotTarget } from './repository.ts';
import { S3Session } from './s3-session.ts';

/** Parts in memory for an urgent upload. With one, writer and server wait for each other. */
const URGENT_PARTS = 4;
/** Limit on the continuations of one download. */
const MAX_RESUMES = 20;

export class BucketRepository implements Repository {
  readonly #session: S3Session;
  readonly #bucket: string;
  readonly #prefix: string;

  /** The server and the credentials come from the variables of the process. Throws ERR_CONFIG. */
  constructor({ bucket, key }: BucketAddress, signal?: AbortSignal, timeLeftMs?: () => number) {
    this.#session = new S3Session(signal, timeLeftMs);
    this.#bucket = bucket;
    this.#prefix = key === '' ? '' : `${key}/`;
  }

  addressOf(name: string): string {
    return `s3://${this.#bucket}/${this.#prefix}${name}`;
  }

  async *list(): AsyncGenerator<string, void, undefined> {
    const [Bucket, Prefix, address] = [this.#bucket, this.#prefix, this.addressOf('')];
    for (let ContinuationToken: string | undefined; ;) {
      const command = new ListObjectsV2Command({ Bucket, Prefix, Delimiter: '/', ContinuationToken });
      const page = await this.#session.call(`list ${address}`, (s3) => s3.send(command));
      // The page of a proxy must not pass for an empty list.
      if (page.IsTruncated === undefined && page.Name === undefined)
        throw failure('refused', `the server of ${address} is not S3`);
      for (const { Key = '' } of page.Contents ?? []) if (Key.startsWith(Prefix)) yield Key.slice(Prefix.length);
      if (page.IsTruncated !== true) return;
      if ([undefined, ContinuationToken].includes(page.NextContinuationToken)) {
        throw failure('refused', `the list of ${address} repeats a page`);
      }
      ContinuationToken = page.NextContinuationToken;
    }
  }

  /** Yields the first page of 1,000 uploads. Later backups discard the others. */
  async *leftovers(): AsyncGenerator<Leftover, void, undefined> {
    const [Bucket, Prefix] = [this.#bucket, this.#prefix];
    const command = new ListMultipartUploadsCommand({ Bucket, Prefix });
    const listing = this.#session.call(`list the uploads of ${this.addressOf('')}`, (s3) => s3.send(command));
    // Not every server can list uploads, and rclone responds with 404 if there are none.
    const page = await listing.catch(unless(404, 501));
    for (const { Key = '', UploadId } of page?.Uploads ?? []) {
      const discard = (): Promise<void> => abortUpload(this.#session, { Bucket, Key }, UploadId);
      if (Key.startsWith(Prefix)) yield { name: Key.slice(Prefix.length), discard };
    }
  }

  /** Continues a download that breaks. The checksums of a snapshot show if the object changed. */
  async *read(name: string): AsyncGenerator<Uint8Array, void, undefined> {
    const action = `read ${this.addressOf(name)}`;
    for (let offset = 0, resumes = 0; ; resumes++) {
      const from = offset;
      const command = new GetObjectCommand({
        ...this.#objectOf(name),
        Range: from === 0 ? undefined : `bytes=${from}-`,
      });
      const { Body, $metadata } = await this.#session.call(action, (s3) => s3.send(command));
      const body = Body as Readable;
      try {
        if (from > 0 && $metadata.httpStatusCode !== 206) throw new Error('the server cannot continue a download');
        for await (const bytes of body as AsyncIterable<Buffer>) {
          offset += bytes.length;
          yield bytes;
        }
        return;
      } catch (error) {
        if (offset > from && resumes < MAX_RESUMES) continue;
        throw failure('unreachable', `cannot ${action}: ${messageOf(error)}`);
      } finally {
        body.destroy();
      }
    }
  }

  create(name: string, isUrgent = false): Promise<SnapshotTarget> {
    return Promise.resolve(new BucketUpload(this.#session, this.#objectOf(name), isUrgent ? URGENT_PARTS : 1));
  }

  async delete(name: string): Promise<void> {
    const command = new DeleteObjectCommand(this.#objectOf(name));
    await this.#session.call(`delete ${this.addressOf(name)}`, (s3) => s3.send(command)).catch(unless(404));
  }

  #objectOf(name: string): S3Object {
    return { Bucket: this.#bucket, Key: this.#prefix + name };
  }
}
