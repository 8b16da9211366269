/** `kvorum snapshot get | ls`: reads keys from a snapshot file, without a cluster. */
import { KvorumError } from '../../src/errors.ts';
import type { ByteKey, KeyEntry, KvEntry } from '../../src/kv/types.ts';
import type { CommandDeclaration } from '../command.ts';
import { KEY_ENCODING_OPTION } from '../requests/connection.ts';
import { EXIT } from '../exit.ts';
import { option, type Options } from '../parsing/options.ts';
import { printableKey, printableValue, write, type JsonEntry } from '../output/output.ts';
import { flag } from '../parsing/parse.ts';
import type { PlaceOptions } from '../snapshot/snapshot-address.ts';
import { BACKUP_TIME_OPTION, FILE, OUTPUT_OPTION, fromFile, refuseEtcdSnapshot } from '../snapshot/snapshot-input.ts';

const GET_OPTIONS = { ...BACKUP_TIME_OPTION, ...KEY_ENCODING_OPTION, ...OUTPUT_OPTION } satisfies Options;

interface Found {
  readonly address: string;
  readonly revision: number;
  readonly keys: readonly KeyEntry[];
  readonly read: (key: KeyEntry) => KvEntry;
}

/** Calls `use` with the keys of the file that `wants` accepts. */
async function withKeys<T>(
  given: string,
  values: PlaceOptions,
  wants: (key: ByteKey) => boolean,
  use: (found: Found) => T | Promise<T>,
): Promise<T> {
  const { SnapshotKeys } = await import('../../src/node/backup/snapshot-keys.ts');
  const { findSnapshot, withLocalFile } = await import('../snapshot/snapshot-address.ts');
  const input = await findSnapshot(given, values);
  return await withLocalFile(input, async (path) => {
    await refuseEtcdSnapshot(path);
    const found = await fromFile(input.address, () => SnapshotKeys.open(path, wants));
    try {
      const { header, keys } = found;
      return await use({ address: input.address, revision: header.revision, keys, read: (key) => found.entry(key) });
    } finally {
      await found.close();
    }
  });
}

export const get: CommandDeclaration<typeof GET_OPTIONS> = {
  name: 'get',
  summary: 'read a key from a snapshot',
  description:
    'Read a key from a snapshot, without a cluster. The output is that of `kvorum get`.\n' +
    'Exit code 3 if the key does not exist in it.',
  args: [FILE, ['<KEY>', 'the key']],
  options: GET_OPTIONS,
  examples: [['kvorum snapshot get backup.kvorum config/db', '']],
  notes: 'To bring a key back, use `kvorum undo KEY --snapshot FILE`.',
  run: async ({ args: [given = '', name = ''], values }) => {
    const { entryJson } = await import('../../src/http/request/entry-json.ts');
    const { byteKeyOf } = await import('../parsing/stored-key.ts');
    const wanted = byteKeyOf(name, values.keyEncoding);
    const entry = await withKeys(
      given,
      values,
      (key) => key === wanted,
      ({ address, keys: [key], read }) => {
        if (key !== undefined) return read(key);
        throw new KvorumError('ERR_KEY_NOT_FOUND', `${address} does not have the key ${name}`);
      },
    );
    if (values.output === 'json') {
      await write(`${entryJson(entry)}\n`);
    } else {
      await write(entry.value);
      if (process.stdout.isTTY) await write('\n');
    }
    return EXIT.ok;
  },
};

const LS_OPTIONS = {
  keysOnly: option({
    flags: '--keys-only',
    description: 'show keys without values',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...GET_OPTIONS,
} satisfies Options;

export const ls: CommandDeclaration<typeof LS_OPTIONS> = {
  name: 'ls',
  summary: 'list the keys of a snapshot',
  description: 'List all keys of a snapshot, without a cluster. The output is that of `kvorum ls --all`.',
  args: [FILE, ['[PREFIX]', 'only keys that begin with this']],
  options: LS_OPTIONS,
  examples: [['kvorum snapshot ls backup.kvorum config/', '']],
  run: async ({ args: [given = '', start = ''], values }) => {
    const { entryJson } = await import('../../src/http/request/entry-json.ts');
    const { byteKeyOf } = await import('../parsing/stored-key.ts');
    const prefix = start === '' ? '' : byteKeyOf(start, values.keyEncoding);
    const isJson = values.output === 'json';
    await withKeys(
      given,
      values,
      (key) => key.startsWith(prefix),
      async ({ revision, keys, read }) => {
        if (isJson) await write(`{"revision":${revision},"count":${keys.length},"entries":[`);
        for (const [at, key] of keys.entries()) {
          const json = entryJson(values.keysOnly ? key : read(key));
          if (isJson) {
            await write(at === 0 ? json : `,${json}`);
            continue;
          }
          const entry = JSON.parse(json) as JsonEntry;
          await write(printableKey(entry) + (values.keysOnly ? '\n' : `\t${printableValue(entry)}\n`));
        }
        if (isJson) await write('],"nextCursor":null}\n');
      },
    );
    return EXIT.ok;
  },
};
