/**
 * Sources of an earlier release, taken from the history of this repository, for tests with nodes of
 * two versions.
 */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import type { Probed } from '../needs.ts';

/** All releases, the oldest first. */
export const RELEASES = [
  { commit: '2c618b9', version: '0.1.0' },
  { commit: '637b3d1', version: '0.2.0' },
  { commit: '1899bae', version: '0.2.0' },
  { commit: 'ed32444', version: '0.3.0' },
  { commit: '4ff985d', version: '0.4.0' },
  { commit: '7570615', version: '0.5.0' },
  { commit: 'b5c3880', version: '0.6.0' },
  { commit: '5960ebb', version: '0.7.0' },
  { commit: '857dea3', version: '0.8.0' },
  { commit: '5805204', version: '0.9.0' },
  { commit: 'cbb9dec', version: '0.10.0' },
] as const;

/** The release whose programs, members and services must work with this version. */
export const LAST_RELEASE = RELEASES.at(-1)!;

/** Commits of the releases that have `kvorum/kit`, the oldest first. */
export const KIT_RELEASES: readonly string[] = RELEASES.slice(1).map(({ commit }) => commit);

/** Returns the commits of all releases that are older than `commit`. */
export function releasesBefore(commit: (typeof RELEASES)[number]['commit']): ReadonlySet<string> {
  const commits = RELEASES.map((release) => release.commit);
  return new Set(commits.slice(0, commits.indexOf(commit)));
}

const ROOT = path.join(import.meta.dirname, '../../..');

export interface ReleasedVersion {
  /** Folder of its sources. */
  readonly root: string;
  /** Path of its `cmd/kvorum.ts`. */
  readonly entry: string;
  remove(): void;
}

function git(...args: readonly string[]): void {
  execFileSync('git', args, { cwd: ROOT, stdio: 'ignore' });
}

/** False in a shallow clone, and in a package without a history. */
export function hasCommit(commit: string): boolean {
  try {
    git('cat-file', '-e', `${commit}^{commit}`);
    return true;
  } catch {
    return false; // Here git has exited with 128.
  }
}

/** Need of the tests that run a release. So they fail in CI if the clone is shallow. */
export function history(commit: string): Probed {
  const obstacle = hasCommit(commit)
    ? null
    : `the history has no commit ${commit}: get it with \`git fetch --unshallow\``;
  return { name: 'history', obstacle };
}

/** Throws if the history does not have the commit. `folders`: further ones to take. */
export function releasedVersion(commit: string, ...folders: readonly string[]): ReleasedVersion {
  if (!hasCommit(commit)) throw new Error(`the history has no commit ${JSON.stringify(commit)}`);
  const directory = mkdtempSync(path.join(os.tmpdir(), `kvorum-${commit}-`));
  const archive = path.join(directory, 'sources.tar');
  git('archive', `--output=${archive}`, commit, 'cmd', 'scripts', 'src', 'package.json', ...folders);
  execFileSync('tar', ['-xf', archive, '-C', directory]);
  symlinkSync(path.join(ROOT, 'node_modules'), path.join(directory, 'node_modules'));
  return {
    root: directory,
    entry: path.join(directory, 'cmd/kvorum.ts'),
    remove: () => rmSync(directory, { recursive: true, force: true }),
  };
}
