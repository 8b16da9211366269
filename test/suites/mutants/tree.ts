/** Copies of the tree for the defects; the working tree itself never changes. */
import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { applyEdits } from './edits.ts';
import { killAll } from './process.ts';
import type { Edit } from './types.ts';

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));

const made = new Set<Tree>();

/** Called before the process ends. */
export function removeTrees(): void {
  for (const tree of made) tree.remove();
}

/** Makes Ctrl-C end all children and remove all copies. */
export function cleanUpOnSignals(): void {
  for (const signal of ['SIGINT', 'SIGTERM'] as const) {
    process.on(signal, () => {
      killAll();
      removeTrees();
      process.exit(130);
    });
  }
}

export class Tree {
  readonly path: string;

  private constructor(path: string) {
    this.path = path;
  }

  /** `committed`: copies the last commit instead of the current working tree. */
  static copy(committed: boolean): Tree {
    const tree = new Tree(mkdtempSync(join(tmpdir(), 'kvorum-mutants-')));
    made.add(tree);
    if (committed) {
      const archive = execFileSync('git', ['archive', 'HEAD'], { cwd: ROOT, maxBuffer: 1 << 30 });
      execFileSync('tar', ['-x'], { cwd: tree.path, input: archive });
    } else {
      const options = ['ls-files', '-z', '--cached', '--others', '--exclude-standard'];
      const listed = execFileSync('git', options, { cwd: ROOT, encoding: 'utf8', maxBuffer: 1 << 26 });
      for (const file of listed.split('\0')) {
        if (file === '' || !existsSync(join(ROOT, file))) continue;
        mkdirSync(dirname(join(tree.path, file)), { recursive: true });
        cpSync(join(ROOT, file), join(tree.path, file));
      }
    }
    symlinkSync(join(ROOT, 'node_modules'), join(tree.path, 'node_modules'));
    // Tests of earlier releases read their commits, and may not be skipped in CI.
    const where = ['rev-parse', '--path-format=absolute', '--git-path', 'objects'];
    execFileSync('git', ['init', '--quiet'], { cwd: tree.path });
    writeFileSync(join(tree.path, '.git/objects/info/alternates'), execFileSync('git', where, { cwd: ROOT }));
    return tree;
  }

  /** Applies the edits. Returns a function that reverts them. */
  apply(edits: readonly Edit[]): () => void {
    const before = new Map<string, string>();
    for (const [file, text] of applyEdits(edits, (path) => readFileSync(join(this.path, path), 'utf8'))) {
      before.set(file, readFileSync(join(this.path, file), 'utf8'));
      writeFileSync(join(this.path, file), text);
    }
    return () => {
      for (const [file, text] of before) writeFileSync(join(this.path, file), text);
    };
  }

  remove(): void {
    made.delete(this);
    rmSync(this.path, { recursive: true, force: true });
  }
}
