/** Editor of a value. It never overwrites a change of somebody else without asking. */
import { useLayoutEffect, useState } from 'preact/hooks';
import type { JSX } from 'preact';

import { KvorumError } from '../../src/errors.ts';
import { hasUnsavedEdit } from '../tab/address-bar.ts';
import { minutesLeft } from '../tab/changes.ts';
import { ChangeDialog } from '../parts/change-button.tsx';
import { commandLine, keyWords, putCommand } from '../state/command-line.ts';
import type { NamedKey } from '../state/key-path.ts';
import { applyEdit, areaText } from '../state/text-edit.ts';
import type { Entry } from '../state/types.ts';
import { ifVersion, putValue, readEntry } from './key-actions.tsx';
import { PlainValue, ValueDifference } from './value.tsx';

/** Content of a deleted key. */
const NOTHING = { value: '', encoding: 'utf8' } as const;

interface Props {
  readonly named: NamedKey;
  readonly entry: Entry;
  readonly onClose: () => void;
}

/** Version that a save replaces. `entry`: null if the key has been deleted. */
interface Current {
  readonly entry: Entry | null;
}

export function KeyEditor({ named, entry, onClose }: Props): JSX.Element {
  // The version that was opened: the page may show a newer one meanwhile.
  const [opened, setOpened] = useState<Current>({ entry });
  const [text, setText] = useState(entry.value);
  const [isSaving, setSaving] = useState(false);
  const [current, setCurrent] = useState<Current | null>(null);
  const before = opened.entry ?? NOTHING;
  const isAllowed = minutesLeft.value !== null;
  // A number or a word such as `true` is JSON too, but often only text.
  const mayBeJson = /^\s*[[{]/u.test(before.value) || entry.contentType.includes('json');
  const breaksJson = isSaving && mayBeJson && isJson(before.value) && !isJson(text);
  useLayoutEffect(() => {
    hasUnsavedEdit.value = text !== entry.value;
    return () => void (hasUnsavedEdit.value = false);
  }, [text]);
  const save = async (): Promise<void> => {
    // The lease of a deleted key may have ended.
    const settings = opened.entry ?? { contentType: entry.contentType, lease: null };
    const condition = opened.entry === null ? { 'if-none-match': '*' } : ifVersion(opened.entry.modRevision);
    try {
      await putValue(named, settings, text, condition);
      onClose();
    } catch (error) {
      if (!KvorumError.is(error, 'ERR_CAS_FAILED')) throw error;
      setCurrent({ entry: await readEntry(named) });
    }
  };
  if (current !== null) {
    const overwrite = (): void => {
      setOpened(current);
      setCurrent(null);
      setSaving(true);
    };
    return <Conflict mine={text} current={current} onOverwrite={overwrite} onDiscard={onClose} />;
  }
  return (
    <form
      class="editor"
      onSubmit={(event) => {
        event.preventDefault();
        setSaving(true);
      }}
    >
      <textarea
        aria-label="Value"
        class="mono"
        spellcheck={false}
        value={areaText(text)}
        // The user has asked for the editor.
        ref={(field) => void (document.activeElement === document.body && field?.focus())}
        onInput={({ currentTarget: { value } }) =>
          // Undoing all edits restores the text with all its line ends.
          setText(value === areaText(before.value) ? before.value : applyEdit(text, value))
        }
      />
      <div class="buttons">
        <button type="submit" class="button main" disabled={!isAllowed || text === opened.entry?.value}>
          Save
        </button>
        <button type="button" class="button" onClick={onClose}>
          Cancel
        </button>
      </div>
      {!isAllowed && (
        <p class="soft" role="status">
          This page is read-only. Allow changes to save.
        </p>
      )}
      {isSaving && (
        <ChangeDialog
          title={breaksJson ? 'Save invalid JSON' : 'Save'}
          isDanger={breaksJson}
          command={
            opened.entry === null
              ? commandLine(['kvorum', 'put', '--if-absent', '--file', 'FILE', ...keyWords(named)])
              : putCommand(named, opened.entry.modRevision, text)
          }
          run={save}
          onClose={() => setSaving(false)}
        >
          {breaksJson && <p class="problem">The stored value is JSON, but your text is not. Its readers may fail.</p>}
          <ValueDifference before={before} after={{ value: text, encoding: 'utf8' }} />
        </ChangeDialog>
      )}
    </form>
  );
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

interface ConflictProps {
  readonly mine: string;
  readonly current: Current;
  readonly onOverwrite: () => void;
  readonly onDiscard: () => void;
}

function Conflict({ mine, current, onOverwrite, onDiscard }: ConflictProps): JSX.Element {
  return (
    <div class="conflict">
      <p class="warn" role="alert">
        Changed since you opened it
      </p>
      <div class="versions">
        <section>
          <h3>Your version</h3>
          <PlainValue entry={{ value: mine, encoding: 'utf8' }} />
        </section>
        <section>
          <h3>Current version</h3>
          {current.entry === null ? <p class="soft">Deleted</p> : <PlainValue entry={current.entry} />}
        </section>
      </div>
      <div class="buttons">
        <button type="button" class="button danger" onClick={onOverwrite}>
          Overwrite
        </button>
        <button type="button" class="button" onClick={onDiscard}>
          Discard
        </button>
      </div>
    </div>
  );
}
