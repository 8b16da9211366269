/** Keys: folders and keys at the left, the open key at the right. */
import type { JSX } from 'preact';

import type { KvorumError } from '../../src/errors.ts';
import { address, open } from '../tab/address-bar.ts';
import { announce, change } from '../tab/changes.ts';
import { Age, Empty, Loading, Name, Problem, Share } from '../parts/basics.tsx';
import { ChangeButton, CommandLine } from '../parts/change-button.tsx';
import { HeldTable } from '../parts/held-table.tsx';
import { Icon } from '../parts/icon.tsx';
import { useLoad } from '../parts/use-load.ts';
import { readablePrefixes } from '../state/access.ts';
import type { Caller } from '../state/access.ts';
import {
  addressOf,
  folderAddress,
  folderOf,
  keyAddress,
  placeInList,
  placeOf,
  prefixAddress,
} from '../state/address.ts';
import type { Options } from '../state/address.ts';
import { commandLine } from '../state/command-line.ts';
import { bytes, count, counted } from '../state/format.ts';
import { withQuery } from '../state/key-path.ts';
import type { KeyEntry, KeyFolder, KeyList } from '../state/types.ts';
import { KeyView } from './key.tsx';

/** Rows of a request, and most rows of a page. */
const FIRST_ROWS = 100;
const MOST_ROWS = 1000;

export function KeysPage(): JSX.Element {
  const { page, name, options } = address.value;
  const isKey = page === 'key';
  const binary = isKey ? (options['b64'] ?? null) : null;
  const folder = isKey ? (options['in'] ?? (binary === null ? folderOf(name) : '')) : name;
  const key = isKey ? (binary === null ? { key: name } : { key: binary, keyEncoding: 'base64url' as const }) : null;
  return (
    <>
      <FolderHeading folder={folder} />
      <div class={`keys ${key === null ? '' : 'with-key'}`}>
        <KeyTable folder={folder} selected={key?.key ?? null} />
        {key !== null && <KeyView key={key.key} named={key} folder={folder} />}
      </div>
    </>
  );
}

/** Name of the folder, with links to the folders above it. */
function FolderHeading({ folder }: { readonly folder: string }): JSX.Element {
  if (folder === '') return <h1>Keys</h1>;
  const parts = folder.split('/').slice(0, -1);
  return (
    <>
      <nav class="crumbs" aria-label="Folder">
        <a class="link" href={folderAddress('')}>
          Keys
        </a>
        {parts.slice(0, -1).map((part, at) => {
          const prefix = `${parts.slice(0, at + 1).join('/')}/`;
          return (
            <span key={prefix}>
              <a class="link mono" href={folderAddress(prefix)}>
                <Name text={part === '' ? '/' : part} />
              </a>
            </span>
          );
        })}
      </nav>
      <h1 class="code">
        <Name text={`${parts.at(-1)}/`} />
      </h1>
    </>
  );
}

interface ProblemProps {
  readonly error: KvorumError;
  readonly addressOfPrefix?: (prefix: string) => string;
}

/** Shows why the keys cannot be read, and the folders that the caller may read. */
export function KeysProblem({ error, addressOfPrefix = prefixAddress }: ProblemProps): JSX.Element {
  const { data } = useLoad<Caller>(error.code === 'ERR_FORBIDDEN' ? '/v1/access/me' : null, { version: 0 });
  const prefixes = data === null ? [] : readablePrefixes(data);
  if (prefixes.length === 0) return <Problem error={error} />;
  return (
    <>
      <p class="soft">You may read only these keys:</p>
      <ul class="rows" data-rows>
        {prefixes.map((prefix) => (
          <li key={prefix}>
            <a class="cut link" href={addressOfPrefix(prefix)}>
              <Name text={prefix} mono />
            </a>
          </li>
        ))}
      </ul>
    </>
  );
}

type Row = { readonly folder: KeyFolder } | { readonly entry: KeyEntry };

const keyOf = (row: Row): string => ('folder' in row ? `folder ${row.folder.prefix}` : row.entry.key);

interface TableProps {
  readonly folder: string;
  readonly selected: string | null;
}

function KeyTable({ folder, selected }: TableProps): JSX.Element {
  const { page, name, options } = address.value;
  const find = options['find'] ?? '';
  const limit = Math.min(MOST_ROWS, Number(options['rows']) || FIRST_ROWS);
  const prefix = folder + find;
  // A folder whose name is not text.
  const binary = page === 'keys' ? options['b64'] : undefined;
  const loaded = useLoad<KeyList>(
    withQuery('/v1/kv', {
      prefix: binary ?? prefix,
      keyEncoding: binary === undefined ? undefined : 'base64url',
      delimiter: '/',
      keysOnly: 'true',
      consistency: 'stale',
      limit,
      cursor: options['from'],
    }),
  );
  const { data, error } = loaded;
  /** Filter and position of the list, which it keeps beside an open key. */
  const shown = placeOf(options);
  const here = (more: Options): string => folderAddress(folder, { ...shown, b64: binary, ...more });
  return (
    <section class="card key-list" aria-label="Keys of this folder">
      <header>
        <span class="total">{data === null ? '' : counted(data.count, 'key')}</span>
        <DeleteFolder folder={folder} count={data?.count ?? 0} />
        <input
          type="search"
          aria-label="Find by prefix"
          placeholder="Find by prefix"
          value={find}
          spellcheck={false}
          onInput={({ currentTarget }) => open(folderAddress(folder, { find: currentTarget.value }), true)}
        />
      </header>
      <Age {...loaded} />
      {error !== null && data === null && <KeysProblem error={error} />}
      {data === null && error === null && <Loading rows={8} />}
      {data !== null && <Rows list={data} folder={folder} prefix={prefix} selected={selected} shown={shown} />}
      {data?.count === 0 && folder !== '' && find === '' && selected === null && (
        <CommandLine
          title="If its keys were deleted by mistake"
          text={commandLine([
            'kvorum',
            'undo',
            `--prefix=${folder}`,
            ...(options['undo'] === undefined ? ['--time', '10m'] : ['--revision', options['undo']]),
          ])}
        />
      )}
      {data !== null && data.nextCursor !== null && (
        <a
          class="button"
          href={
            limit < MOST_ROWS ? addressOf(page, name, { ...options, rows: limit * 2 }) : here({ from: data.nextCursor })
          }
        >
          {limit < MOST_ROWS ? 'Show more' : 'Next page'}
        </a>
      )}
    </section>
  );
}

function DeleteFolder({
  folder,
  count: keys,
}: {
  readonly folder: string;
  readonly count: number;
}): JSX.Element | null {
  if (folder === '' || folder.startsWith('_kvorum/') || keys === 0 || address.value.options['find'] !== undefined) {
    return null;
  }
  return (
    <ChangeButton
      title="Delete folder"
      isDanger
      confirm={folder}
      command={commandLine(['kvorum', 'del', `--prefix=${folder}`])}
      run={async () => {
        const path = withQuery('/v1/kv', { prefix: folder });
        const { data } = await change<{ readonly revision: number }>({ method: 'DELETE', path });
        open(folderAddress(folder, { undo: data.revision - 1 }), true);
        announce(`${folder} deleted`);
      }}
    >
      <p>Deletes {counted(keys, 'key')}.</p>
    </ChangeButton>
  );
}

interface RowsProps {
  readonly list: KeyList;
  readonly folder: string;
  readonly prefix: string;
  readonly selected: string | null;
  /** Options of the list in the address. */
  readonly shown: Options;
}

function Rows({ list, folder, prefix, selected, shown }: RowsProps): JSX.Element {
  const rows: readonly Row[] = [
    ...(list.folders ?? []).map((each) => ({ folder: each })),
    ...list.entries.map((entry) => ({ entry })),
  ];
  if (rows.length === 0) {
    return prefix === '' ? <Empty text="No keys yet." command="kvorum put KEY VALUE" /> : <Empty text="Not found" />;
  }
  const most = Math.max(...(list.folders ?? []).map((each) => each.count), 1);
  const rest = (key: string): string => (key.startsWith(folder) && key !== folder ? key.slice(folder.length) : key);
  return (
    <HeldTable<Row>
      label="Keys"
      scope={prefix}
      columns={[
        { title: 'Name' },
        { title: 'Keys', isNumber: true, width: 'bar' },
        { title: 'Size', isNumber: true, width: 'count' },
        { title: 'Version', isNumber: true, isOptional: true, width: 'count' },
      ]}
      rows={rows}
      keyOf={keyOf}
      versionOf={(row) => ('entry' in row ? row.entry.modRevision : 0)}
      isSelected={(row) => 'entry' in row && row.entry.key === selected}
      cellsOf={(row) => {
        if ('folder' in row) {
          const { prefix: below, count: keys, keyEncoding } = row.folder;
          return [
            <a
              class="entry"
              href={keyEncoding === undefined ? folderAddress(below) : folderAddress('', { b64: below })}
            >
              <Icon name="folder" />
              <span class="cut link">
                <Name text={rest(below)} mono />
              </span>
            </a>,
            <span class="amount">
              <Share of={keys / most} />
              <span>{count(keys)}</span>
            </span>,
            '',
            '',
          ];
        }
        const { entry } = row;
        return [
          <a class="entry" href={keyAddress(entry, { ...shown, ...placeInList(entry, folder, prefix) })}>
            <Icon name="keys" />
            <span class="cut link">
              <Name text={rest(entry.key)} mono />
            </span>
          </a>,
          '',
          entry.size === undefined ? '' : bytes(entry.size),
          count(entry.version),
        ];
      }}
    />
  );
}
