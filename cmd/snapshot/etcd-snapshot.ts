/** Opens snapshot files of etcd, and describes what their import does not carry over. */
import { createReadStream } from 'node:fs';
import { open, stat, type FileHandle } from 'node:fs/promises';
import { buffer } from 'node:stream/consumers';

import { META } from '../../src/etcd/bolt/bolt-format.ts';
import { corrupt, isBoltFile, type ByteSource } from '../../src/etcd/bolt/bolt-reader.ts';
import type { EtcdSnapshot } from '../../src/etcd/bolt/etcd-import.ts';

/** Does not read a pipe, since a snapshot of Kvorum may come through it. */
export async function isEtcdSnapshot(path: string): Promise<boolean> {
  if (!(await stat(path)).isFile()) return false;
  return isBoltFile(await buffer(createReadStream(path, { end: META.end })));
}

/** Checks the file, and calls `use` while it is open. Returns null if the file is not of etcd. */
export async function withEtcdSnapshot<T>(
  path: string,
  use: (snapshot: EtcdSnapshot, bytes: number) => Promise<T> | T,
): Promise<T | null> {
  if (!(await isEtcdSnapshot(path))) return null;
  await using file = await open(path);
  const source = sourceOf(file, (await file.stat()).size);
  const { readEtcdSnapshot } = await import('../../src/etcd/bolt/etcd-import.ts');
  return await use(await readEtcdSnapshot(source), source.size);
}

function sourceOf(file: FileHandle, size: number): ByteSource {
  return {
    size,
    read: async (offset, length) => {
      const bytes = Buffer.alloc(length);
      const { bytesRead } = await file.read(bytes, 0, length, offset);
      if (bytesRead < length) throw corrupt('it was truncated while it was read');
      return bytes;
    },
  };
}

export function warningsOf({ hasChecksum, policy, omitted, withPassword }: EtcdSnapshot): readonly string[] {
  const warnings = [...omitted];
  if (!hasChecksum) {
    warnings.push(
      'the file has no SHA-256, so damaged values cannot be detected. A copy of member/snap/db may also lack the ' +
        'last writes: prefer `etcdctl snapshot save`',
    );
  }
  const users = `passwords are not restored, since Kvorum cannot check bcrypt hashes: ${withPassword.join(', ') || 'none'}`;
  if (policy?.enforce === true) {
    warnings.push(
      `authentication stays enabled, and ${users}. Start the node with --secret-file FILE, and set each password:\n` +
        '  etcdctl --user "root:$(kvorum access token root --secret-file FILE)" user passwd NAME',
    );
  } else if (withPassword.length > 0) {
    warnings.push(`${users}. Set each with \`etcdctl user passwd NAME\` before \`etcdctl auth enable\``);
  }
  return warnings;
}
