/** Cards of the overview: services, contended locks, and keys by folder. */
import type { JSX } from 'preact';

import { clusterNow, locks, series, services } from '../tab/live.ts';
import { Age, Card, Empty, Loading, Name, Share } from '../parts/basics.tsx';
import { Queue } from '../parts/queue.tsx';
import { ServiceCells, Trouble } from '../parts/service-cells.tsx';
import { useHeld } from '../parts/use-held.ts';
import { useLoad } from '../parts/use-load.ts';
import { useNow } from '../parts/use-now.ts';
import { addressOf, addressOfParts, folderAddress } from '../state/address.ts';
import { bytes, count, counted, duration } from '../state/format.ts';
import { withQuery } from '../state/key-path.ts';
import type { KeyFolder, KeyList, LockSummary, ServiceSummary } from '../state/types.ts';
import { KeysProblem } from './keys.tsx';
import { inOrderOfHealth } from './services.tsx';

/** Rows of a card. */
const ROWS = 5;

export function ServicesCard(): JSX.Element {
  const list = services.value;
  const held = useHeld<ServiceSummary>(inOrderOfHealth(list ?? []).slice(0, ROWS), ({ name }) => name);
  const more = { text: list === null ? '' : counted(list.length, 'service'), href: addressOf('services') };
  return (
    <Card title="Services" more={more} span={4}>
      {list === null && <Loading />}
      {list?.length === 0 && (
        <Empty text="No services registered." command="kvorum service register NAME --address HOST:PORT" />
      )}
      <ul class="rows" {...held.handlers}>
        {held.rows.map((service) => (
          <li key={service.name}>
            <a class="cut link" href={addressOfParts('services', [service.name])}>
              <Name text={service.name} />
            </a>
            <span class="end">
              <Trouble service={service} />
              <ServiceCells service={service} />
            </span>
          </li>
        ))}
      </ul>
    </Card>
  );
}

export function LocksCard(): JSX.Element {
  const shown = locks.value;
  const contended = (shown?.locks ?? []).filter(({ waiting }) => waiting > 0).slice(0, ROWS);
  const held = useHeld<LockSummary>(contended, ({ name }) => name);
  const more = {
    text: shown === null ? '' : counted(shown.totals.names - shown.totals.kinds.election, 'lock'),
    href: addressOf('locks', '', { sort: 'waiting' }),
  };
  return (
    <Card title="Contended locks" more={more} span={4}>
      {shown === null && <Loading />}
      {shown !== null && contended.length === 0 && (
        <Empty text={shown.totals.held === 0 ? 'No locks held.' : 'No lock is contended.'} />
      )}
      <ul class="rows" {...held.handlers}>
        {held.rows.map(({ name, kind, held: holders, waiting, next }) => (
          <li key={name}>
            <a class="cut link" href={addressOf(kind === 'election' ? 'elections' : 'locks', name)}>
              <Name text={name} mono />
            </a>
            <span class="end">
              <Queue held={holders} waiting={waiting} />
              <LongestWait sinceMs={next?.sinceMs ?? null} />
            </span>
          </li>
        ))}
      </ul>
    </Card>
  );
}

function LongestWait({ sinceMs }: { readonly sinceMs: number | null }): JSX.Element {
  const now = useNow(clusterNow);
  return (
    <span class="num short" title="Longest wait">
      {sinceMs === null ? '' : duration(now - sinceMs)}
    </span>
  );
}

const TOP_FOLDERS = withQuery('/v1/kv', { delimiter: '/', keysOnly: 'true', consistency: 'stale', limit: 1000 });

export function KeysCard(): JSX.Element {
  const loaded = useLoad<KeyList>(TOP_FOLDERS);
  const { data, error } = loaded;
  const sizes = [...series.value.values()].map(({ latest }) => latest.now?.bytes ?? 0);
  const largest = (data?.folders ?? []).toSorted((a, b) => b.count - a.count).slice(0, ROWS);
  const held = useHeld<KeyFolder>(largest, ({ prefix }) => prefix);
  const more = { text: bytes(Math.max(0, ...sizes)), href: folderAddress('') };
  return (
    <Card title="Keys" more={more} span={4}>
      <Age {...loaded} />
      {data === null && (error === null ? <Loading /> : <KeysProblem error={error} />)}
      {data?.count === 0 && <Empty text="No keys yet." command="kvorum put KEY VALUE" />}
      {data !== null && data.count > 0 && largest.length === 0 && <p class="soft">{counted(data.count, 'key')}</p>}
      <ul class="rows folders" {...held.handlers}>
        {held.rows.map(({ prefix, count: keys }) => (
          <li key={prefix}>
            <a class="cut link" href={folderAddress(prefix)}>
              <Name text={prefix} mono />
            </a>
            <Share of={keys / largest[0]!.count} />
            <span class="soft num">{count(keys)}</span>
          </li>
        ))}
      </ul>
    </Card>
  );
}
