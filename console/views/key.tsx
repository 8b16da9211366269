/** One key: its value, history and changes. */
import { useEffect, useRef, useState } from 'preact/hooks';
import type { JSX } from 'preact';

import { address } from '../tab/address-bar.ts';
import { Age, Loading, Name, Problem } from '../parts/basics.tsx';
import { useLoad } from '../parts/use-load.ts';
import { useNow } from '../parts/use-now.ts';
import { addressOf, folderAddress, keyAddress, placeOf } from '../state/address.ts';
import { bytes, count, duration, moment, utc } from '../state/format.ts';
import { pathOfKey } from '../state/key-path.ts';
import type { NamedKey } from '../state/key-path.ts';
import type { Entry, Lease, Version } from '../state/types.ts';
import { DeletedKeyActions, KeyActions } from './key-actions.tsx';
import { KeyEditor } from './key-editor.tsx';
import { Changes, useVersion, Value } from './value.tsx';

/** Shortest time between two reads of a lease, ms. */
const MIN_READ_MS = 5000;

interface Versions {
  readonly versions: readonly Version[];
  readonly more: boolean;
  readonly compactedRevision: number;
}

interface Props {
  readonly named: NamedKey;
  readonly folder: string;
}

export function KeyView({ named, folder }: Props): JSX.Element {
  const { options } = address.value;
  // The editor stays open whatever happens to the key, and keeps the text of the user.
  const [edited, setEdited] = useState<Entry | null>(null);
  const loaded = useLoad<Versions>(pathOfKey(named, { versions: 'true', limit: 100, consistency: 'stale' }));
  const { data, error } = loaded;
  const versions = data?.versions ?? [];
  const [newest] = versions;
  const { rev } = options;
  const chosen = rev === undefined ? newest : versions.find(({ modRevision }) => String(modRevision) === rev);
  const older = chosen === undefined ? undefined : versions[versions.indexOf(chosen) + 1];
  const isPut = chosen?.type === 'put';
  const compacted = data?.compactedRevision ?? 0;
  const value = useVersion(named, isPut ? chosen : undefined, chosen === newest ? null : compacted);
  const lost = useVersion(named, chosen === newest && !isPut && older?.type === 'put' ? older : undefined, compacted);
  const card = useRef<HTMLElement>(null);
  // On a narrow screen, the key opens above the list, which the user may have scrolled down.
  useEffect(() => {
    if (card.current!.getBoundingClientRect().top < 0) card.current!.scrollIntoView();
  }, []);
  const name = named.key.startsWith(folder) && named.key !== folder ? named.key.slice(folder.length) : named.key;
  return (
    <section ref={card} class="card key" aria-labelledby="key-name">
      <header>
        <h2 id="key-name" class="mono cut" title={named.key}>
          <Name text={name} />
        </h2>
        <a class="btn square" href={folderAddress(folder, placeOf(options))} aria-label="Close" title="Close">
          ×
        </a>
      </header>
      <Age {...loaded} />
      {data === null && error === null && <Loading />}
      {data === null && error !== null && <Problem error={error} />}
      {data !== null && newest === undefined && <p class="soft">Not found</p>}
      {newest !== undefined && chosen === undefined && (
        <p class="problem" role="alert">
          The history below has no version with the revision <Name text={rev!} />.
        </p>
      )}
      {chosen !== undefined && <Facts version={chosen} isNewest={chosen === newest} />}
      {edited === null && lost.data !== null && <DeletedKeyActions named={named} entry={lost.data} />}
      {edited !== null && <KeyEditor named={named} entry={edited} onClose={() => setEdited(null)} />}
      {edited === null && isPut && value.data !== null && (
        <>
          <KeyActions
            named={named}
            entry={value.data}
            isNewest={chosen === newest}
            onEdit={() => setEdited(value.data)}
          />
          <Value entry={value.data} />
        </>
      )}
      {edited === null &&
        isPut &&
        value.data === null &&
        (value.error === null ? <Loading /> : <Problem error={value.error} />)}
      {edited === null && versions.length > (chosen === undefined ? 0 : 1) && (
        <>
          {value.data !== null && older?.type === 'put' && (
            <Changes named={named} entry={value.data} before={older} compacted={compacted} />
          )}
          <History named={named} versions={versions} chosen={chosen} />
        </>
      )}
    </section>
  );
}

function Facts({ version: each, isNewest }: FactsProps): JSX.Element {
  const { type, modRevision, version, size, lease } = each;
  return (
    <p class="facts-line">
      {type === 'delete' ? <span>Deleted</span> : <span>Version {count(version ?? 1)}</span>}
      <Change version={each} />
      <span>Revision {count(modRevision)}</span>
      {size !== undefined && <span>{bytes(size)}</span>}
      {isNewest && typeof lease === 'string' && <LeaseLink id={lease} />}
    </p>
  );
}

/** `Lease 41, 12 s left`. The owner renews the lease, so the time is read again now and then. */
function LeaseLink({ id }: { readonly id: string }): JSX.Element {
  const { data, at, reload } = useLoad<Lease>(`/v1/leases/${encodeURIComponent(id)}`);
  const now = useNow();
  const isDue = data !== null && now - at > Math.max(MIN_READ_MS, data.ttlMs / 3);
  useEffect(() => {
    if (isDue && !document.hidden) reload();
  }, [isDue]);
  return (
    <a class="link" href={addressOf('leases', id)}>
      Lease {id}
      {data !== null && `, ${duration(data.remainingMs - (now - at))} left`}
    </a>
  );
}

/** Time and author of a version: `12:41 by orders`. */
function Change({ version: { modifiedMs, modifiedBy } }: { readonly version: Version }): JSX.Element | null {
  const hasTime = typeof modifiedMs === 'number';
  const hasAuthor = typeof modifiedBy === 'string';
  if (!hasTime && !hasAuthor) return null;
  return (
    <span class="cut">
      {hasTime && <time title={utc(modifiedMs)}>{moment(modifiedMs, Date.now())}</time>}
      {hasAuthor && (
        <>
          {' by '}
          <Name text={modifiedBy} />
        </>
      )}
    </span>
  );
}

interface FactsProps {
  readonly version: Version;
  readonly isNewest: boolean;
}

interface HistoryProps {
  readonly named: NamedKey;
  readonly versions: readonly Version[];
  readonly chosen: Version | undefined;
}

function History({ named, versions, chosen }: HistoryProps): JSX.Element {
  return (
    <>
      <h3>History</h3>
      <ol class="history">
        {versions.map((version, at) => (
          <li key={version.modRevision}>
            <a
              href={keyAddress(named, { ...address.value.options, rev: at === 0 ? undefined : version.modRevision })}
              aria-current={version === chosen ? 'true' : undefined}
            >
              <span class={`dot ${version.type === 'delete' ? 'learner' : ''}`} />
              <span>{version.type === 'delete' ? 'Deleted' : `Version ${count(version.version ?? 1)}`}</span>
              <span class="faint cut" title={`Revision ${count(version.modRevision)}`}>
                {typeof version.modifiedMs !== 'number' && `Revision ${count(version.modRevision)}`}
                <Change version={version} />
              </span>
              <span class="faint num">{version.size === undefined ? '' : bytes(version.size)}</span>
            </a>
          </li>
        ))}
      </ol>
    </>
  );
}
