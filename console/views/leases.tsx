/** Leases, with the time that each has left unless its owner renews it. */
import type { JSX } from 'preact';

import { address } from '../tab/address-bar.ts';
import { announce, change } from '../tab/changes.ts';
import { Age, Empty, Loading, Name, Problem, Share } from '../parts/basics.tsx';
import { ChangeButton } from '../parts/change-button.tsx';
import { Fact, Facts, ItemHeading } from '../parts/facts.tsx';
import { HeldTable } from '../parts/held-table.tsx';
import { useLoad } from '../parts/use-load.ts';
import { useNow } from '../parts/use-now.ts';
import { addressOf, keyAddress } from '../state/address.ts';
import { commandLine } from '../state/command-line.ts';
import { count, counted, duration } from '../state/format.ts';
import { withQuery } from '../state/key-path.ts';
import { ownerText, ownsShards } from '../state/text.ts';
import type { Lease, LeaseList, LeaseSummary } from '../state/types.ts';

const FIRST_ROWS = 100;
const MOST_ROWS = 1000;

export function LeasesPage(): JSX.Element {
  const { name } = address.value;
  return name === '' ? <AllLeases /> : <OneLease key={name} id={name} />;
}

function AllLeases(): JSX.Element {
  const { options } = address.value;
  const limit = Math.min(MOST_ROWS, Number(options['rows']) || FIRST_ROWS);
  const query = { summary: 'true', consistency: 'stale', limit, after: options['after'] };
  const loaded = useLoad<LeaseList>(withQuery('/v1/leases', query));
  const { data, error, at } = loaded;
  return (
    <>
      <h1>Leases</h1>
      <section class="card">
        <Age {...loaded} />
        {error !== null && data === null && <Problem error={error} />}
        {data === null && error === null && <Loading rows={8} />}
        {data !== null && data.leases.length === 0 && <Empty text="No leases." command="kvorum lease grant" />}
        {data !== null && data.leases.length > 0 && (
          <HeldTable<LeaseSummary>
            label="Leases"
            scope={String(options['after'])}
            columns={[
              { title: 'Owner' },
              { title: 'Principal', isOptional: true },
              { title: 'Time left', width: 'bar' },
              { title: 'Keys', isNumber: true, width: 'count' },
              { title: 'Locks', isNumber: true, width: 'count' },
              { title: 'Lease', isNumber: true, isOptional: true, width: 'id' },
            ]}
            rows={data.leases}
            keyOf={({ id }) => id}
            cellsOf={(lease) => [
              <a class="cut block" href={addressOf('leases', lease.id)}>
                <span class="link">{ownerText(lease.owner) || <span class="faint">No owner</span>}</span>
                {ownsShards(lease.owner) && <span class="faint"> shards</span>}
              </a>,
              lease.principal === undefined ? '' : <span class="cut block">{lease.principal}</span>,
              <TimeLeft lease={lease} at={at} />,
              <Amount of={lease.keys} />,
              <Amount of={lease.locks} />,
              <span class="faint">{lease.id}</span>,
            ]}
          />
        )}
        {typeof data?.next === 'string' && (
          <a
            class="button"
            href={addressOf('leases', '', limit < MOST_ROWS ? { ...options, rows: limit * 2 } : { after: data.next })}
          >
            Show more
          </a>
        )}
      </section>
    </>
  );
}

function Amount({ of: value }: { readonly of: number }): JSX.Element {
  return <span class={value === 0 ? 'faint' : ''}>{count(value)}</span>;
}

interface TimeLeftProps {
  readonly lease: Pick<LeaseSummary, 'ttlMs' | 'remainingMs'>;
  /** Time of the answer with the lease. */
  readonly at: number;
}

function TimeLeft({ lease: { ttlMs, remainingMs }, at }: TimeLeftProps): JSX.Element {
  const leftMs = Math.max(0, remainingMs - (useNow() - at));
  const [left, unit] = duration(leftMs).split(' ');
  const [all, allUnit] = duration(ttlMs).split(' ');
  return (
    <span class="time-left">
      <Share of={leftMs / ttlMs} />
      <span>
        {left}
        {unit === allUnit ? '' : ` ${unit}`} of {all} {allUnit}
      </span>
    </span>
  );
}

function OneLease({ id }: { readonly id: string }): JSX.Element {
  const loaded = useLoad<Lease>(`/v1/leases/${encodeURIComponent(id)}`);
  const { data, error, at } = loaded;
  const isGone = error !== null;
  return (
    <>
      <ItemHeading page="leases" list="Leases" name={`Lease ${id}`}>
        {data !== null && !isGone && <RevokeButton lease={data} />}
      </ItemHeading>
      {isGone &&
        (error.code === 'ERR_LEASE_NOT_FOUND' ? <p class="soft">The lease has ended.</p> : <Problem error={error} />)}
      {data === null && error === null && <Loading needsLeader />}
      {data !== null && !isGone && (
        <section class="card">
          <Age {...loaded} />
          <Facts>
            {data.principal !== undefined && <Fact name="Principal">{data.principal}</Fact>}
            <Fact name="Owner">
              {ownerText(data.owner) || '–'}
              {ownsShards(data.owner) && <span class="faint"> shards</span>}
            </Fact>
            <Fact name="Time left">
              <TimeLeft lease={data} at={at} />
            </Fact>
          </Facts>
          <h2 class="part">Keys</h2>
          {data.keys.length === 0 && <p class="soft">None</p>}
          <ul class="rows" data-rows>
            {data.keys
              .map((each) => (typeof each === 'string' ? { key: each } : each))
              .map((key) => (
                <li key={key.key}>
                  <a class="cut link" href={keyAddress(key)}>
                    <Name text={key.key} mono />
                  </a>
                </li>
              ))}
          </ul>
          <h2 class="part">Locks</h2>
          {data.locks.length === 0 && <p class="soft">None</p>}
          <ul class="rows" data-rows>
            {data.locks.map((name) => (
              <li key={name}>
                <a class="cut link" href={addressOf('locks', name)}>
                  <Name text={name} mono />
                </a>
              </li>
            ))}
          </ul>
        </section>
      )}
    </>
  );
}

function RevokeButton({ lease: { id, owner, principal, keys, locks } }: { readonly lease: Lease }): JSX.Element {
  const name = ownerText(owner) || (principal ?? 'The owner');
  const lost = [
    ...(ownsShards(owner) ? ['its shards'] : []),
    ...(keys.length > 0 ? [counted(keys.length, 'key')] : []),
    ...(locks.length > 3 ? [counted(locks.length, 'lock')] : locks),
  ];
  return (
    <ChangeButton
      title="Revoke lease"
      isDanger
      command={commandLine(['kvorum', 'lease', 'revoke', id])}
      run={async () => {
        await change({ method: 'DELETE', path: `/v1/leases/${id}` });
        announce(`Lease ${id} revoked`);
      }}
    >
      <p>
        {name} loses <Name text={lost.length === 0 ? 'nothing else' : lost.join(', ')} />.
      </p>
    </ChangeButton>
  );
}
