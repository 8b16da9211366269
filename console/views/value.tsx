/** The value of a key as JSON, text or hex, and its difference from the version before. */
import { useMemo, useRef } from 'preact/hooks';
import type { JSX } from 'preact';

import { address, open } from '../tab/address-bar.ts';
import { Copy } from '../parts/copy.tsx';
import { Difference } from '../parts/difference.tsx';
import { useLoad } from '../parts/use-load.ts';
import type { Loaded } from '../parts/use-load.ts';
import { keyAddress } from '../state/address.ts';
import { bytes } from '../state/format.ts';
import { AS_ENTRY, bytesOf, pathOfKey } from '../state/key-path.ts';
import type { NamedKey } from '../state/key-path.ts';
import type { Entry, Version } from '../state/types.ts';
import { compareValues, formsOf, MAX_SHOWN_BYTES, showValue } from '../state/value.ts';
import type { ValueForm } from '../state/value.ts';

const FORMS = { json: 'JSON', text: 'Text', hex: 'Hex' } as const;

export function Value({ entry }: { readonly entry: Entry }): JSX.Element {
  const value = useMemo(() => bytesOf(entry), [entry]);
  const forms = useMemo(() => formsOf(value), [value]);
  const chosen = address.value.options['as'];
  const form = forms.find((each) => each === chosen) ?? forms[0]!;
  const { text, isCut } = useMemo(() => showValue(value, form), [value, form]);
  const choose = (as: ValueForm): void => open(keyAddress(entry, { ...address.value.options, as }), true);
  return (
    <>
      <div class="value-bar">
        <div class="tabs" role="group" aria-label="Format">
          {forms.map((each) => (
            <button key={each} type="button" aria-pressed={each === form} onClick={() => choose(each)}>
              {FORMS[each]}
            </button>
          ))}
        </div>
        <Copy text={form === 'hex' ? text : new TextDecoder().decode(value)} />
        <button type="button" class="btn" onClick={() => download(entry.key, value)}>
          Download
        </button>
      </div>
      <pre key={entry.modRevision} class={form === 'hex' ? 'value hex' : 'value'} tabIndex={0} aria-label="Value">
        {text}
      </pre>
      {isCut && <Cut />}
    </>
  );
}

function download(key: string, value: Uint8Array<ArrayBuffer>): void {
  const url = URL.createObjectURL(new Blob([value]));
  const link = document.createElement('a');
  link.href = url;
  link.download = key.slice(key.lastIndexOf('/') + 1) || 'value';
  link.click();
  setTimeout(() => URL.revokeObjectURL(url), 10_000);
}

interface ChangesProps {
  readonly named: NamedKey;
  readonly entry: Entry;
  readonly before: Version;
  /** Oldest revision that can be read. */
  readonly compacted: number;
}

/**
 * Reads the value of a version. `compacted`: oldest revision that can be read; null for the newest
 * version, which is read without a revision.
 */
export function useVersion(named: NamedKey, version: Version | undefined, compacted: number | null): Loaded<Entry> {
  const { modRevision = 0 } = version ?? {};
  const oldest = compacted === null ? null : Math.max(modRevision, compacted);
  // A value that was read stays, although the oldest revision advances with the writes.
  const read = useRef<{ of: number; at: number | null; isLost: boolean }>({ of: 0, at: null, isLost: false });
  if (read.current.of !== modRevision || (read.current.at === null) !== (oldest === null) || read.current.isLost) {
    read.current = { of: modRevision, at: oldest, isLost: false };
  }
  const path = pathOfKey(named, { consistency: 'stale', revision: read.current.at ?? undefined });
  const loaded = useLoad<Entry>(version === undefined ? null : path, { headers: AS_ENTRY, version: modRevision });
  read.current.isLost = loaded.data === null && loaded.error?.code === 'ERR_COMPACTED';
  return loaded;
}

export function Changes({ named, entry, before, compacted }: ChangesProps): JSX.Element | null {
  const { data } = useVersion(named, before, compacted);
  if (data === null) return null;
  return (
    <>
      <h3>Changes</h3>
      <ValueDifference before={data} after={entry} />
    </>
  );
}

type Content = Pick<Entry, 'value' | 'encoding'>;

interface DifferenceProps {
  readonly before: Content;
  readonly after: Content;
}

/** Every difference of two values, also in line ends and after the part that a page shows. */
export function ValueDifference({ before, after }: DifferenceProps): JSX.Element {
  const found = useMemo(
    () => compareValues(bytesOf(before), bytesOf(after)),
    [before.value, before.encoding, after.value, after.encoding],
  );
  if (found === null) return <p class="soft">None</p>;
  return (
    <>
      <Difference before={found.before} after={found.after} />
      {found.isCut && <p class="soft">More has changed than is shown.</p>}
    </>
  );
}

/** A value without a choice of its form. */
export function PlainValue({ entry }: { readonly entry: Content }): JSX.Element {
  const value = bytesOf(entry);
  const form = formsOf(value)[0]!;
  const { text, isCut } = showValue(value, form);
  return (
    <>
      <pre class={form === 'hex' ? 'value hex' : 'value'}>{text}</pre>
      {isCut && <Cut />}
    </>
  );
}

function Cut(): JSX.Element {
  return <p class="soft">The first {bytes(MAX_SHOWN_BYTES)} are shown.</p>;
}
