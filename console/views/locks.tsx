/** Locks, semaphores and barriers: who holds them, and who waits. */
import { useState } from 'preact/hooks';
import type { JSX } from 'preact';

import { address, open } from '../tab/address-bar.ts';
import { announce, change, minutesLeft } from '../tab/changes.ts';
import { events } from '../tab/live.ts';
import { Age, Empty, isCurrent, Loading, Name, Problem, Time } from '../parts/basics.tsx';
import { ChangeDialog, ReadOnlyHint, Trigger } from '../parts/change-button.tsx';
import { Fact, Facts, ItemHeading } from '../parts/facts.tsx';
import { HeldTable } from '../parts/held-table.tsx';
import { Queue } from '../parts/queue.tsx';
import { useLoad } from '../parts/use-load.ts';
import { addressOf } from '../state/address.ts';
import { commandLine, nameWords } from '../state/command-line.ts';
import { count } from '../state/format.ts';
import { withQuery } from '../state/key-path.ts';
import { holderText, ownerText } from '../state/text.ts';
import type { Holder, Lock, LockList, LockSummary, Waiter } from '../state/types.ts';

const FIRST_ROWS = 100;
const MOST_ROWS = 1000;
/** Feature level from which on a lock can be taken from one holder, whoever is the next. */
const BREAK_HOLDER_LEVEL = 4;

export function LocksPage(): JSX.Element {
  const { name } = address.value;
  return name === '' ? <AllLocks /> : <OneLock key={name} name={name} />;
}

function AllLocks(): JSX.Element {
  const { options } = address.value;
  const { kind, sort, prefix } = options;
  const limit = Math.min(MOST_ROWS, Number(options['rows']) || FIRST_ROWS);
  const loaded = useLoad<LockList>(
    withQuery('/v1/locks', {
      summary: 'true',
      consistency: 'stale',
      exclude: 'election',
      limit,
      kind,
      sort,
      prefix,
      after: options['after'],
    }),
  );
  const { data, error } = loaded;
  const kinds = data?.totals.kinds;
  const all = kinds === undefined ? null : kinds.lock + kinds.semaphore + kinds.barrier;
  const tabs = [
    ['All', {}, all],
    ['Contended', { sort: 'waiting' }, data?.totals.contended ?? null],
    ['Semaphores', { kind: 'semaphore' }, kinds?.semaphore ?? null],
    ['Barriers', { kind: 'barrier' }, kinds?.barrier ?? null],
  ] as const;
  return (
    <>
      <h1>Locks</h1>
      <div class="filters">
        <nav class="tabs" aria-label="Filter">
          {tabs.map(([title, filter, total]) => (
            <a
              key={title}
              href={addressOf('locks', '', { ...filter, prefix })}
              aria-current={isCurrent(
                ('kind' in filter ? filter.kind : undefined) === kind && 'sort' in filter === (sort !== undefined),
              )}
            >
              {title}
              {total !== null && <small>{count(total)}</small>}
            </a>
          ))}
        </nav>
        <input
          type="search"
          aria-label="Find by prefix"
          placeholder="Find by prefix"
          value={prefix ?? ''}
          spellcheck={false}
          onInput={({ currentTarget }) =>
            open(addressOf('locks', '', { kind, sort, prefix: currentTarget.value }), true)
          }
        />
      </div>
      <section class="card">
        <Age {...loaded} />
        {error !== null && data === null && <Problem error={error} />}
        {data === null && error === null && <Loading rows={8} />}
        {data !== null &&
          (data.locks.length === 0 ? (
            <Empty text={emptyText(options, data)} {...(all === 0 && { command: 'kvorum lock NAME -- COMMAND' })} />
          ) : (
            <LockTable locks={data.locks} scope={`${kind} ${sort} ${prefix}`} />
          ))}
        {typeof data?.next === 'string' && (
          <a
            class="button"
            href={addressOf('locks', '', {
              ...options,
              ...(limit < MOST_ROWS ? { rows: limit * 2 } : { after: data.next }),
            })}
          >
            Show more
          </a>
        )}
      </section>
    </>
  );
}

type Filters = Readonly<Record<string, string>>;

/** Says why the list is empty: a filter or the end of the list can hide locks. */
function emptyText({ kind, sort, prefix, after }: Filters, { totals }: LockList): string {
  if ((prefix ?? '') !== '') return 'Not found';
  if (sort !== undefined && totals.held > 0) return 'No lock is contended.';
  if (kind === 'semaphore') return 'No semaphores in use.';
  if (kind === 'barrier') return 'No barriers in use.';
  return after === undefined ? 'No locks held.' : 'No further locks.';
}

function LockTable({ locks, scope }: { readonly locks: readonly LockSummary[]; readonly scope: string }): JSX.Element {
  return (
    <HeldTable<LockSummary>
      label="Locks"
      scope={scope}
      columns={[
        { title: 'Name' },
        { title: 'Holder' },
        { title: 'Held since', isOptional: true, width: 'time' },
        { title: 'Waiters', width: 'dots' },
        { title: 'Token', isNumber: true, isOptional: true, width: 'id' },
      ]}
      rows={locks}
      keyOf={({ name }) => name}
      versionOf={({ holder }) => holder?.token ?? 0}
      cellsOf={({ name, held, waiting, holder, limit, kind }) => [
        <a class="cut block" href={addressOf('locks', name)}>
          <span class="link">
            <Name text={name} mono />
          </span>
        </a>,
        <span class="cut block">
          {holder === null ? '' : holderText(holder)}
          {kind !== 'lock' && (
            <span class="faint">
              {' '}
              {held} of {limit}
            </span>
          )}
        </span>,
        holder === null ? '' : <Time ms={holder.since} />,
        <span class="waiters">
          {waiting > 0 && <Queue waiting={waiting} withRest={false} />}
          {waiting > 0 && count(waiting)}
        </span>,
        holder === null ? '' : holder.token,
      ]}
    />
  );
}

function OneLock({ name }: { readonly name: string }): JSX.Element {
  const loaded = useLoad<Lock>(`/v1/locks/${encodeURIComponent(name)}?consistency=stale`);
  const { data, error } = loaded;
  const present = new Set<unknown>(data?.holders.map(({ token }) => token));
  const previous = (events.value ?? []).filter(
    ({ kind, subject, detail }) => kind === 'lock' && subject === name && !present.has(detail['token']),
  );
  return (
    <>
      <ItemHeading page="locks" list="Locks" name={name} isCode>
        {data !== null && <BreakButton lock={data} />}
      </ItemHeading>
      {error !== null && data === null && <Problem error={error} />}
      {data === null && error === null && <Loading />}
      {data !== null && (
        <div class="grid">
          <section class="card span-8">
            <header>
              <h2>{data.kind === 'lock' ? 'Holder' : `${data.holders.length} of ${data.limit}`}</h2>
            </header>
            <Age {...loaded} />
            <Holders holders={data.holders} />
            <h3>Queue</h3>
            <Waiters queue={data.queue} />
          </section>
          <section class="card span-4">
            <header>
              <h2>Previous holders</h2>
            </header>
            {previous.length === 0 && <p class="soft">None</p>}
            <ol class="feed">
              {previous.slice(0, 50).map(({ id, timeMs, detail }) => (
                <li key={id}>
                  <Time ms={timeMs} />
                  <span>{ownerText(detail['owner']) || `Lease ${String(detail['lease'])}`}</span>
                </li>
              ))}
            </ol>
          </section>
        </div>
      )}
    </>
  );
}

export function Holders({ holders }: { readonly holders: readonly Holder[] }): JSX.Element {
  if (holders.length === 0) return <p class="soft">None</p>;
  return (
    <>
      {holders.map(({ token, lease, owner, principal, since, mode }) => (
        <Facts key={token + lease}>
          {principal !== undefined && <Fact name="Principal">{principal}</Fact>}
          <Fact name="Owner">{ownerText(owner) || '–'}</Fact>
          <Fact name="Held since">
            <Time ms={since} />
          </Fact>
          <Fact name="Token">{token}</Fact>
          <Fact name="Lease">
            <a class="link" href={addressOf('leases', lease)}>
              {lease}
            </a>
          </Fact>
          {mode === 'read' && <Fact name="Mode">read</Fact>}
        </Facts>
      ))}
    </>
  );
}

export function Waiters({ queue }: { readonly queue: readonly Waiter[] }): JSX.Element {
  if (queue.length === 0) return <p class="soft">None</p>;
  return (
    <ol class="rows" data-rows>
      {queue.map(({ lease, owner, principal }, at) => (
        <li key={lease}>
          <span class="faint place">{at + 1}</span>
          <span class="cut">
            {principal === undefined ? ownerText(owner) || '–' : holderText({ lease, owner, principal })}
          </span>
          <a class="end link" href={addressOf('leases', lease)}>
            Lease {lease}
          </a>
        </li>
      ))}
    </ol>
  );
}

interface BreakProps {
  readonly lock: Lock;
  readonly title?: string;
}

/**
 * Takes the lock from the holders that the dialog names. A holder that got the lock while the
 * dialog was open keeps it.
 */
export function BreakButton({ lock, title = 'Break lock' }: BreakProps): JSX.Element {
  const [opened, setOpened] = useState<Lock | null>(null);
  return (
    <>
      {lock.holders.length > 0 && <ReadOnlyHint />}
      {minutesLeft.value !== null && lock.holders.length > 0 && (
        <Trigger title={title} isDanger onClick={() => setOpened(lock)} />
      )}
      {opened !== null && <BreakDialog lock={opened} title={title} onClose={() => setOpened(null)} />}
    </>
  );
}

function BreakDialog({ lock, title, onClose }: Required<BreakProps> & { readonly onClose: () => void }): JSX.Element {
  const { name, holders, queue } = lock;
  const owners = ownersOf(holders);
  const [next] = queue;
  const waiting = next === undefined ? '' : ` ${queue.length} waiting, ${holderText(next)} is next.`;
  const condition = holders.length === 1 ? ['--token', String(holders[0]!.token)] : [];
  return (
    <ChangeDialog
      title={title}
      isDanger
      level={BREAK_HOLDER_LEVEL}
      command={commandLine(['kvorum', 'lock', '--break', ...condition, ...nameWords(name)])}
      run={async () => {
        const lost = await breakHolders(lock);
        announce(lost.length > 0 ? `${ownersOf(lost)} lost ${name}` : `${owners} had released ${name} already`);
      }}
      onClose={onClose}
    >
      <p>
        {owners} {holders.length === 1 ? 'loses' : 'lose'} <Name text={name} />.{waiting}
      </p>
    </ChangeDialog>
  );
}

function ownersOf(holders: readonly Holder[]): string {
  return holders.map(holderText).join(', ');
}

/** Returns the holders that lost the lock: the others had released it. */
async function breakHolders({ name, holders }: Lock): Promise<readonly Holder[]> {
  const lost: Holder[] = [];
  for (const holder of holders) {
    const path = withQuery(`/v1/locks/${encodeURIComponent(name)}`, { token: holder.token });
    const { data } = await change<{ readonly broken: number }>({ method: 'DELETE', path });
    if (data.broken > 0) lost.push(holder);
  }
  return lost;
}
