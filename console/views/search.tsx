/** Search: runs by id or tag, keys and locks by prefix, services and members by name. */
import { useEffect, useRef, useState } from 'preact/hooks';
import type { JSX } from 'preact';

import { KvorumError } from '../../src/errors.ts';
import { open } from '../tab/address-bar.ts';
import { staleList } from '../tab/kit-client.ts';
import { cluster, connection, services } from '../tab/live.ts';
import { Name } from '../parts/basics.tsx';
import { Icon } from '../parts/icon.tsx';
import type { IconName } from '../parts/icon.tsx';
import { flowProblems } from '../parts/use-flow-problems.ts';
import { addressOf, addressOfParts, keyAddress } from '../state/address.ts';
import { findRuns } from '../state/run-search.ts';
import type { KeyList, LockList } from '../state/types.ts';

interface Found {
  readonly icon: IconName;
  readonly name: string;
  readonly href: string;
}

/** Results, and the text that they belong to. */
interface Results {
  readonly text: string;
  readonly found: readonly Found[];
  /** A request has failed, so there may be further results. */
  readonly isIncomplete?: boolean;
}

const NO_RESULTS: Results = { text: '', found: [] };

/** Results of each kind. */
const MOST = 6;
/** Pause in typing before the cluster is asked, ms. */
const TYPING_MS = 120;

export function Search(): JSX.Element {
  const [text, setText] = useState('');
  const [isOpen, setOpen] = useState(false);
  const [results, setResults] = useState(NO_RESULTS);
  const [at, setAt] = useState(0);
  const field = useRef<HTMLInputElement>(null);
  /** Enter was pressed before the results of the present text came. */
  const isEntered = useRef(false);
  const { found } = results;
  const isCurrent = results.text === text;
  const choose = (result: Found | undefined): void => {
    if (result === undefined) return;
    open(result.href);
    setText('');
    setOpen(false);
    field.current?.blur();
  };
  useEffect(() => {
    const ending = new AbortController();
    if (text === '') setResults(NO_RESULTS);
    const timer = setTimeout(() => {
      if (text === '') return;
      void search(text, ending.signal).then((answer) => {
        if (ending.signal.aborted) return;
        setResults(answer);
        setAt(0);
        if (isEntered.current) choose(answer.found[0]);
      });
    }, TYPING_MS);
    return () => {
      clearTimeout(timer);
      ending.abort();
    };
  }, [text]);
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key === 'ArrowDown') setAt(Math.min(found.length - 1, at + 1));
    else if (event.key === 'ArrowUp') setAt(Math.max(0, at - 1));
    else if (event.key === 'Enter') {
      if (isCurrent) choose(found[at]);
      else isEntered.current = true;
    } else if (event.key === 'Escape') {
      setText('');
      setOpen(false);
      field.current?.blur();
    } else return;
    event.preventDefault();
  };
  const isShown = isOpen && text !== '' && (isCurrent || found.length > 0);
  return (
    <search class="search">
      <Icon name="search" />
      <input
        ref={field}
        id="search"
        type="text"
        role="combobox"
        placeholder="Search keys, locks, runs, services"
        aria-label="Search keys, locks, runs, services, members"
        aria-expanded={isShown}
        aria-controls="found"
        aria-activedescendant={isShown && isCurrent && found.length > 0 ? `found-${at}` : undefined}
        autocomplete="off"
        spellcheck={false}
        value={text}
        onInput={(event) => {
          isEntered.current = false;
          setText(event.currentTarget.value);
          setOpen(true);
        }}
        onFocus={() => setOpen(true)}
        onBlur={() => {
          isEntered.current = false;
          setOpen(false);
        }}
        onKeyDown={onKeyDown}
      />
      <kbd aria-hidden="true">/</kbd>
      <ul id="found" role="listbox" aria-label="Results" hidden={!isShown}>
        {found.map((result, index) => (
          <li
            key={result.href}
            id={`found-${index}`}
            role="option"
            aria-selected={isCurrent && index === at}
            // Before the field loses the focus, which would close the list.
            onPointerDown={(event) => {
              event.preventDefault();
              choose(result);
            }}
          >
            <Icon name={result.icon} />
            <Name text={result.name} mono={result.icon === 'keys' || result.icon === 'locks'} />
          </li>
        ))}
        {(found.length === 0 || results.isIncomplete) && (
          <li role="option" aria-disabled="true" aria-selected={false}>
            {results.isIncomplete ? 'The cluster does not respond' : 'Not found'}
          </li>
        )}
      </ul>
    </search>
  );
}

async function search(text: string, signal: AbortSignal): Promise<Results> {
  const prefix = encodeURIComponent(text);
  let isIncomplete = false;
  /** Null if a request fails: the other kinds of results are shown all the same. */
  const orNull = <T,>(response: Promise<T>): Promise<T | null> =>
    response.catch((error: unknown) => {
      if (!signal.aborted && !KvorumError.is(error)) throw error;
      // A refusal, for example for a missing permission, is a response.
      isIncomplete ||= KvorumError.is(error) && error.retryable;
      return null;
    });
  const read = async <T,>(path: string): Promise<T | undefined> =>
    (await orNull(connection.call<T>({ method: 'GET', path }, { signal })))?.data;
  const [runs, keys, locks] = await Promise.all([
    // No request for a caller that may not read the keys of the kit.
    flowProblems.value?.length === 0 ? null : orNull(findRuns(staleList(signal), text)),
    read<KeyList>(`/v1/kv?prefix=${prefix}&keysOnly=true&limit=${MOST}&consistency=stale`),
    read<LockList>(`/v1/locks?prefix=${prefix}&summary=true&limit=${MOST}&consistency=stale`),
  ]);
  const part = text.toLowerCase();
  const matches = <T extends { readonly name: string }>(list: readonly T[] | undefined): readonly T[] =>
    (list ?? []).filter(({ name }) => name.toLowerCase().includes(part)).slice(0, MOST);
  const found = [
    ...(runs ?? []).slice(0, MOST).map(({ service, flow, id }) => ({
      icon: 'flows' as const,
      name: `${flow} ${id} (${service})`,
      href: addressOfParts('flows', [service, flow, id]),
    })),
    ...matches(cluster.value?.members).map(({ name }) => ({
      icon: 'members' as const,
      name,
      href: addressOf('members', name),
    })),
    ...matches(services.value ?? []).map(({ name }) => ({
      icon: 'services' as const,
      name,
      href: addressOfParts('services', [name]),
    })),
    ...(keys?.entries ?? []).map((entry) => ({ icon: 'keys' as const, name: entry.key, href: keyAddress(entry) })),
    ...(locks?.locks ?? []).map(({ name, kind }) =>
      kind === 'election'
        ? { icon: 'elections' as const, name, href: addressOf('elections', name) }
        : { icon: 'locks' as const, name, href: addressOf('locks', name) },
    ),
    ...(text.includes('=') ? (flowProblems.value ?? []) : []).map(({ service }) => ({
      icon: 'flows' as const,
      name: `Runs with ${text} (${service})`,
      href: addressOfParts('flows', [service], { tag: text }),
    })),
  ];
  return { text, found, isIncomplete };
}
