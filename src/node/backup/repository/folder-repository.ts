/** Backups in a folder. */
import { createReadStream } from 'node:fs';
import { mkdir, readdir, rm } from 'node:fs/promises';
import path from 'node:path';
import { isOnSameDisk, leavingRoom } from './data-disk.ts';
import { fileFailure, openFileTarget } from './file-target.ts';
import type { Leftover, Repository, SnapshotTarget } from './repository.ts';

/** The two names that `openFileTarget` gives to an incomplete file. */
const PART = /^(.+?)(?:\.[0-9a-f-]{36})?\.part$/u;

export class FolderRepository implements Repository {
  readonly #folder: string;
  readonly #dataDir: string | undefined;

  /** `dataDir`: that of the member which writes the backups. */
  constructor(folder: string, dataDir?: string) {
    this.#folder = folder;
    this.#dataDir = dataDir;
  }

  async isOnDataDisk(): Promise<boolean> {
    return this.#dataDir !== undefined && (await isOnSameDisk(this.#folder, this.#dataDir));
  }

  addressOf(name: string): string {
    return path.join(this.#folder, name);
  }

  async *list(): AsyncGenerator<string, void, undefined> {
    try {
      yield* await readdir(this.#folder);
    } catch (error) {
      // Without a folder there are no backups. The first backup makes it, or reports why it cannot.
      const { code } = error as NodeJS.ErrnoException;
      if (code !== 'ENOENT' && code !== 'ENOTDIR') throw fileFailure('read', this.#folder, error);
    }
  }

  async *read(name: string): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      yield* createReadStream(this.addressOf(name)) as AsyncIterable<Uint8Array>;
    } catch (error) {
      throw fileFailure('read', this.addressOf(name), error);
    }
  }

  async create(name: string): Promise<SnapshotTarget> {
    await mkdir(this.#folder, { recursive: true, mode: 0o700 }).catch((error: unknown) => {
      throw fileFailure('write', this.#folder, error);
    });
    const isShared = await this.isOnDataDisk();
    const target = await openFileTarget(this.addressOf(name));
    return isShared ? leavingRoom(target, this.#folder) : target;
  }

  async delete(name: string): Promise<void> {
    await rm(this.addressOf(name), { force: true }).catch((error: unknown) => {
      throw fileFailure('delete', this.addressOf(name), error);
    });
  }

  async *leftovers(): AsyncGenerator<Leftover, void, undefined> {
    for await (const part of this.list()) {
      const name = PART.exec(part)?.[1];
      if (name !== undefined) yield { name, discard: () => this.delete(part) };
    }
  }
}
