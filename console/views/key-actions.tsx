/** Buttons that change a key: edit, delete, and restore an old version. */
import type { JSX } from 'preact';

import { announce, change, minutesLeft } from '../tab/changes.ts';
import { connection } from '../tab/live.ts';
import { ChangeButton, CommandLine, DirectButton, ReadOnlyHint } from '../parts/change-button.tsx';
import { commandLine, keyWords } from '../state/command-line.ts';
import { bytesOf, pathOfKey, withQuery } from '../state/key-path.ts';
import type { NamedKey } from '../state/key-path.ts';
import type { Entry } from '../state/types.ts';

interface Props {
  readonly named: NamedKey;
  readonly entry: Entry;
  /** False: an old version is shown. */
  readonly isNewest: boolean;
  readonly onEdit: () => void;
}

export function KeyActions({ named, entry, isNewest, onEdit }: Props): JSX.Element {
  if (minutesLeft.value === null)
    return (
      <div class="buttons">
        <ReadOnlyHint />
      </div>
    );
  if (!isNewest) {
    return (
      <div class="buttons">
        <DirectButton title="Restore this version" run={() => restore(named, entry)} />
      </div>
    );
  }
  return (
    <div class="buttons">
      {entry.encoding === 'utf8' && (
        <button type="button" class="button" data-edit onClick={onEdit}>
          Edit
        </button>
      )}
      {entry.lease === null ? (
        <DirectButton title="Delete" isDanger run={() => remove(named, entry)} />
      ) : (
        <ChangeButton
          title="Delete"
          isDanger
          command={commandLine(['kvorum', 'del', '--if-revision', String(entry.modRevision), ...keyWords(named)])}
          run={() => remove(named, entry)}
        >
          <p>This key belongs to lease {entry.lease} and ends with it.</p>
        </ChangeButton>
      )}
    </div>
  );
}

interface DeletedProps {
  readonly named: NamedKey;
  /** Last version before the deletion. */
  readonly entry: Entry;
}

/** The ways to bring back a deleted key. */
export function DeletedKeyActions({ named, entry }: DeletedProps): JSX.Element {
  const command = commandLine(['kvorum', 'undo', '--revision', String(entry.modRevision), ...keyWords(named)]);
  return (
    <>
      <div class="buttons">
        <DirectButton title={`Restore version ${entry.version}`} run={() => restore(named, entry)} />
      </div>
      {/* The command skips the keys of leases. */}
      {entry.lease === null && <CommandLine title="Restore with a command" text={command} />}
    </>
  );
}

/** Headers of a write that applies only to the version at this revision. */
export function ifVersion(revision: number): Readonly<Record<string, string>> {
  return { 'if-match': `"${revision}"` };
}

/** Writes a value with the content type and the lease that the entry has. */
export async function putValue(
  named: NamedKey,
  { contentType, lease }: Pick<Entry, 'contentType' | 'lease'>,
  body: Uint8Array | string,
  condition: Readonly<Record<string, string>>,
): Promise<number> {
  const path = pathOfKey(named, { lease: lease ?? undefined });
  const headers = { 'content-type': contentType, ...condition };
  const { data } = await change<{ readonly revision: number }>({ method: 'PUT', path, headers, body });
  return data.revision;
}

async function remove(named: NamedKey, entry: Entry): Promise<void> {
  await change({ method: 'DELETE', path: pathOfKey(named), headers: ifVersion(entry.modRevision) });
  announce(`${named.key} deleted`, async () => {
    await putValue(named, entry, bytesOf(entry), { 'if-none-match': '*' });
  });
}

/** Returns null if the key does not exist. */
export async function readEntry(named: NamedKey): Promise<Entry | null> {
  const query = { limit: 1, start: named.key, keyEncoding: named.keyEncoding };
  const { data } = await connection.call<{ readonly entries: readonly Entry[] }>({
    method: 'GET',
    path: withQuery('/v1/kv', query),
  });
  return data.entries.find(({ key }) => key === named.key) ?? null;
}

/** Writes an old version again. Its lease may have ended, so the key keeps the present one. */
async function restore(named: NamedKey, old: Entry): Promise<void> {
  const current = await readEntry(named);
  if (current?.value === old.value && current.encoding === old.encoding && current.contentType === old.contentType) {
    return announce('The key already has this value');
  }
  const condition = current === null ? { 'if-none-match': '*' } : ifVersion(current.modRevision);
  const settings = { contentType: old.contentType, lease: current?.lease ?? null };
  const written = await putValue(named, settings, bytesOf(old), condition);
  announce(`Version ${old.version} restored`, async () => {
    if (current !== null) await putValue(named, current, bytesOf(current), ifVersion(written));
    else await change({ method: 'DELETE', path: pathOfKey(named), headers: ifVersion(written) });
  });
}
