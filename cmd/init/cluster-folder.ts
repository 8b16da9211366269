/**
 * ClusterFolder is the folder of `kvorum init`. It collects all new contents in memory, and writes
 * them at the end, so that bad input changes nothing. It never deletes a file.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { legacyHookDecode } from '@exodus/bytes/encoding-lite.js';

import { KvorumError, messageOf } from '../../src/errors.ts';

/** Files beside the folders of the members. */
export const FILES = {
  secret: 'kvorum.secret',
  oldSecret: 'kvorum.secret.old',
  caCertificates: 'ca.crt',
  caKey: 'ca.key',
  oldCaKey: 'ca.key.old',
  policy: 'access.json',
  clientConfig: 'client.json',
  adminToken: 'root.token',
  environment: 'kvorum.env',
  sharedOptions: 'shared-options.json',
} as const;

/** A folder with this file is that of a member. */
export const MEMBER_CONFIG = 'kvorum.json';
const DEFAULT_NAME = 'kvorum-cluster';

export class ClusterFolder {
  readonly path: string;
  /** New contents, by relative path. They are written in this order. */
  readonly #staged = new Map<string, string>();

  /** Throws ERR_CONFIG if the folder is in use for something else. */
  constructor(given: string | undefined) {
    this.path = given ?? path.resolve(isClusterFolder('.') ? '.' : DEFAULT_NAME);
    const stats = this.#attempt('', () => statSync(this.path, { throwIfNoEntry: false }));
    if (stats === undefined) return;
    if (!stats.isDirectory()) throw this.error('', 'is a file: choose another folder with --dir');
    if (isClusterFolder(this.path)) return;
    // An operator may bring the CA, the policy or the secret. Git and macOS add hidden files.
    const own: readonly string[] = Object.values(FILES);
    const other = this.#entries().find((name) => !own.includes(name) && !name.startsWith('.'));
    if (other === undefined) return;
    const problem = `has ${other}, and is no folder of kvorum init, which has ${FILES.secret} and ${FILES.clientConfig}`;
    throw this.error('', `${problem}: choose an empty one with --dir`);
  }

  /** Returns the names of the members that have a folder. */
  memberNames(): readonly string[] {
    return this.#entries().filter((name) => existsSync(path.join(this.path, name, MEMBER_CONFIG)));
  }

  /** Throws ERR_CONFIG if the folder of a new member would take the place of something else. */
  checkFree(name: string): void {
    const isSame = (other: string): boolean => other.toLowerCase() === name.toLowerCase();
    const entry = this.#entries().find(isSame);
    const isEmpty = entry === name && this.#attempt(name, () => isEmptyFolder(path.join(this.path, name)));
    if ((entry === undefined || isEmpty) && !Object.values(FILES).some(isSame)) return;
    throw this.error(name, 'is in use, and is no folder of a member: give the member another name');
  }

  /** Returns the bytes on disk; null if there is no such file. */
  readBytes(file: string): Buffer | null {
    const full = path.join(this.path, file);
    return existsSync(full) ? this.#attempt(file, () => readFileSync(full)) : null;
  }

  read(file: string): string | null {
    const bytes = this.readBytes(file);
    return bytes && legacyHookDecode(bytes);
  }

  /** Returns the result of `parse` for a file, or null. Its errors get the name of the file. */
  parse<T>(file: string, parse: (text: string) => T): T | null {
    const text = this.read(file);
    return text === null ? null : this.#attempt(file, () => parse(text));
  }

  stage(file: string, text: string): void {
    this.#staged.set(file, text);
  }

  /**
   * Writes the changed files, for their owner only. All are written under other names first, so
   * that a full disk or a read-only folder replaces none of them.
   */
  commit(): void {
    const changed = [...this.#staged].filter(([file, text]) => this.read(file) !== text);
    const temporary = (file: string): string => path.join(this.path, path.dirname(file), `.${path.basename(file)}.new`);
    const created: string[] = [];
    try {
      for (const [file, text] of changed) {
        this.#attempt(file, () => {
          const folder = mkdirSync(path.dirname(temporary(file)), { recursive: true, mode: 0o700 });
          // A file that exists would keep its mode.
          rmSync(temporary(file), { force: true });
          created.push(folder ?? temporary(file));
          writeFileSync(temporary(file), text, { mode: 0o600, flag: 'wx', flush: true });
        });
      }
    } catch (error) {
      for (const each of created) rmSync(each, { recursive: true, force: true });
      throw error;
    }
    for (const [file] of changed) this.#attempt(file, () => renameSync(temporary(file), path.join(this.path, file)));
  }

  error(file: string, problem: string, cause?: unknown): KvorumError {
    return new KvorumError('ERR_CONFIG', `${path.join(this.path, file)}: ${problem}`, { cause });
  }

  #entries(): readonly string[] {
    return existsSync(this.path) ? this.#attempt('', () => readdirSync(this.path)) : [];
  }

  #attempt<T>(file: string, action: () => T): T {
    try {
      return action();
    } catch (error) {
      throw this.error(file, messageOf(error), error);
    }
  }
}

/** /etc and the folder of a member have a secret too, but no config of the admin. */
export function isClusterFolder(folder: string): boolean {
  return [FILES.secret, FILES.clientConfig].every((file) => existsSync(path.join(folder, file)));
}

function isEmptyFolder(folder: string): boolean {
  return statSync(folder).isDirectory() && readdirSync(folder).every((name) => name.startsWith('.'));
}
