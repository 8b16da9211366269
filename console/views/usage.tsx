/** Usage: the prefixes that fill the store, and the principals that load it. */
import type { JSX } from 'preact';

import type { ClusterStats } from '../../src/api/inspect.ts';
import { NO_PRINCIPAL, sumRequests } from '../../src/api/request-rates.ts';
import { address } from '../tab/address-bar.ts';
import { cluster, statsAt } from '../tab/live.ts';
import { Age, AsOf, Empty, Loading, Name, Problem, Share } from '../parts/basics.tsx';
import { HeldTable } from '../parts/held-table.tsx';
import { Icon } from '../parts/icon.tsx';
import { useLoad } from '../parts/use-load.ts';
import { addressOf, folderOf, keyAddress } from '../state/address.ts';
import { bytes, count, counted } from '../state/format.ts';
import { withQuery } from '../state/key-path.ts';
import type { KeyUsage } from '../state/types.ts';
import { KeysProblem } from './keys.tsx';

const ROWS = 50;
/** Interval at which the page reads the requests again. */
const REQUESTS_MS = 3000;

export function UsagePage(): JSX.Element {
  return (
    <>
      <h1>Usage</h1>
      <div class="grid">
        <KeysByPrefix prefix={address.value.name} />
        <RequestsByPrincipal />
      </div>
    </>
  );
}

const usageAddress = (prefix: string): string => addressOf('usage', prefix);

function KeysByPrefix({ prefix }: { readonly prefix: string }): JSX.Element {
  // The node visits each key for the answer, so a change of the store does not repeat the request.
  const loaded = useLoad<KeyUsage>(withQuery('/v1/usage', { prefix, consistency: 'stale', limit: ROWS }), {
    version: 0,
  });
  const { data, error, at, reload } = loaded;
  return (
    <section class="card span-12">
      <header>
        <h2>{prefix === '' ? 'Keys by prefix' : <Name text={prefix} mono />}</h2>
        {prefix !== '' && (
          <a class="button" href={usageAddress(prefix === '/' ? '' : folderOf(prefix))}>
            Up
          </a>
        )}
        <button type="button" class="button more" onClick={reload}>
          Measure again
        </button>
      </header>
      {error !== null && data === null && <KeysProblem error={error} addressOfPrefix={usageAddress} />}
      {data === null && error === null && <Loading />}
      {data !== null && data.largest.length === 0 && <Empty text="No keys." />}
      {data !== null && data.largest.length > 0 && (
        <>
          <PrefixTable usage={data} prefix={prefix} />
          <p class="soft">
            {counted(data.keys, 'key')} with {bytes(data.bytes)}, and {bytes(data.historyBytes)} of history
            {data.omitted > 0 && `, including ${count(data.omitted)} smaller folders and keys`}.
          </p>
          <AsOf ms={at} />
        </>
      )}
    </section>
  );
}

function PrefixTable({ usage, prefix }: { readonly usage: KeyUsage; readonly prefix: string }): JSX.Element {
  const most = Math.max(...usage.largest.map((row) => row.bytes), 1);
  return (
    <HeldTable<KeyUsage['largest'][number]>
      label="Keys by prefix"
      scope={prefix}
      columns={[
        { title: 'Prefix' },
        { title: 'Size', isNumber: true, width: 'bar' },
        { title: 'History', hint: 'Older versions and deletions', isNumber: true, width: 'count' },
        { title: 'Keys', isNumber: true, isOptional: true, width: 'count' },
      ]}
      rows={usage.largest}
      keyOf={(row) => `${row.keyEncoding} ${row.prefix}`}
      cellsOf={(row) => {
        const isFolder = row.prefix.endsWith('/') && row.prefix !== prefix;
        const href = isFolder ? usageAddress(row.prefix) : keyAddress({ key: row.prefix });
        return [
          row.keyEncoding === undefined ? (
            <a class="entry" href={href}>
              <Icon name={isFolder ? 'folder' : 'keys'} />
              <span class="cut link">
                <Name text={row.prefix} mono />
              </span>
            </a>
          ) : (
            <span class="cut block mono">base64url:{row.prefix}</span>
          ),
          <span class="amount">
            <Share of={row.bytes / most} />
            <span>{bytes(row.bytes)}</span>
          </span>,
          bytes(row.historyBytes),
          count(row.keys),
        ];
      }}
    />
  );
}

function RequestsByPrincipal(): JSX.Element {
  const loaded = useLoad<ClusterStats>('/v1/stats?latest=true', { version: Math.floor(statsAt.value / REQUESTS_MS) });
  const { data, error } = loaded;
  const { principals, missing } = sumRequests(cluster.value?.members ?? [], data?.members ?? []);
  return (
    <section class="card span-12">
      <header>
        <h2>Requests by principal</h2>
      </header>
      <Age {...loaded} />
      {error !== null && data === null && <Problem error={error} />}
      {data === null && error === null && <Loading />}
      {data !== null && principals.length === 0 && (
        <Empty text="Members count requests while there is an access policy." command="kvorum access apply FILE" />
      )}
      {principals.length > 0 && (
        <HeldTable
          label="Requests by principal"
          columns={[
            { title: 'Principal' },
            { title: 'Requests/s', hint: 'Mean of the last 10 to 20 seconds', isNumber: true, width: 'bar' },
            { title: 'By member', isOptional: true },
          ]}
          rows={principals}
          keyOf={({ principal }) => principal}
          cellsOf={({ principal, rate, byMember }) => [
            <span class="cut block">
              {principal === NO_PRINCIPAL ? 'Full access' : <Name text={principal} mono />}
            </span>,
            <span class="amount">
              <Share of={rate / Math.max(principals[0]!.rate, 1)} />
              <span>{rate.toFixed(1)}</span>
            </span>,
            <span class="cut block faint">
              {Object.entries(byMember)
                .map(([name, each]) => `${name}: ${each.toFixed(1)}`)
                .join(', ')}
            </span>,
          ]}
        />
      )}
      {data !== null && missing.length > 0 && <p class="soft">Not counted: {missing.join(', ')} (no answer).</p>}
    </section>
  );
}
