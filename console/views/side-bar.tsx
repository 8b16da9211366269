/** Side bar: the pages with their counts, and the member that the page talks to. */
import { Fragment } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import type { JSX } from 'preact';

import { address } from '../tab/address-bar.ts';
import { cluster, connection, locks, needsToken, series, services, status } from '../tab/live.ts';
import { Icon, Logo } from '../parts/icon.tsx';
import type { IconName } from '../parts/icon.tsx';
import { flowProblems, useFlowProblems } from '../parts/use-flow-problems.ts';
import { addressOf, folderAddress } from '../state/address.ts';
import type { PageName } from '../state/address.ts';
import { problemsText, sumOf } from '../state/flow-problems.ts';
import { shortCount } from '../state/format.ts';

interface Item {
  readonly page: PageName & IconName;
  readonly title: string;
}

const GROUPS: readonly (readonly Item[])[] = [
  [
    { page: 'overview', title: 'Overview' },
    { page: 'activity', title: 'Activity' },
  ],
  [
    { page: 'keys', title: 'Keys' },
    { page: 'locks', title: 'Locks' },
    { page: 'elections', title: 'Elections' },
    { page: 'leases', title: 'Leases' },
  ],
  [
    { page: 'services', title: 'Services' },
    { page: 'shards', title: 'Shards' },
    { page: 'flows', title: 'Flows' },
  ],
  [
    { page: 'usage', title: 'Usage' },
    { page: 'members', title: 'Members' },
    { page: 'dht', title: 'DHT' },
  ],
];

export function titleOf(page: PageName): string {
  return GROUPS.flat().find((item) => item.page === (page === 'key' ? 'keys' : page))?.title ?? 'Overview';
}

export function SideBar(): JSX.Element {
  const { page } = address.value;
  const current = page === 'key' ? 'keys' : page;
  const views = useRef<HTMLElement>(null);
  useEffect(() => {
    // On a narrow screen the views are a row that is wider than the screen.
    const link = views.current?.querySelector<HTMLElement>('[aria-current]');
    if (link) views.current!.scrollLeft = link.offsetLeft - (views.current!.clientWidth - link.clientWidth) / 2;
  }, [current]);
  return (
    <aside class="side" aria-label="Cluster">
      <div class="brand">
        <Logo />
        <div>
          <b>Kvorum</b>
          <small>{location.host}</small>
        </div>
      </div>
      <nav ref={views} aria-label="Views">
        {GROUPS.map((items, at) => (
          <Fragment key={items[0]!.page}>
            {at > 0 && <hr />}
            {items.map(({ page: name, title }) => (
              <a
                key={name}
                href={name === 'keys' ? folderAddress('') : addressOf(name)}
                aria-current={name === current ? 'page' : undefined}
              >
                <Icon name={name} />
                <span>{title}</span>
                {name === 'flows' ? <RunCount /> : <Count page={name} />}
              </a>
            ))}
          </Fragment>
        ))}
      </nav>
      <ConnectionState />
    </aside>
  );
}

function Count({ page }: { readonly page: PageName }): JSX.Element | null {
  if (page === 'members') {
    const unreachable = status.value?.unreachable.length ?? 0;
    if (unreachable > 0) {
      return (
        <span class="chip warn" title={`${unreachable} unreachable`}>
          {unreachable}
        </span>
      );
    }
  }
  const count = countOf(page);
  return count === null ? null : <span class="count">{shortCount(count)}</span>;
}

function RunCount(): JSX.Element | null {
  useFlowProblems();
  const all = flowProblems.value ?? [];
  if (all.length === 0) return null;
  const problems = sumOf(all, 'held', 'stuck', 'parked');
  if (problems > 0) {
    return (
      <span class="chip warn" title={problemsText(all)}>
        {shortCount(problems)}
      </span>
    );
  }
  return (
    <span class="count" title="Runs that work, or wait until a time">
      {shortCount(sumOf(all, 'active'))}
    </span>
  );
}

function countOf(page: PageName): number | null {
  if (page === 'members') return cluster.value?.members.filter(({ isGone }) => !isGone).length ?? null;
  if (page === 'services') return services.value?.length ?? null;
  const kinds = locks.value?.totals.kinds;
  if (page === 'locks') return kinds === undefined ? null : kinds.lock + kinds.semaphore + kinds.barrier;
  if (page === 'elections') return kinds?.election ?? null;
  if (page !== 'keys' && page !== 'leases') return null;
  const counts = [...series.value.values()]
    .map(({ latest }) => latest.now?.[page] ?? null)
    .filter((value) => value !== null);
  return counts.length === 0 ? null : Math.max(...counts);
}

const PHASES = {
  reconnecting: 'Reconnecting',
  refused: 'No member is ready',
  lost: 'No connection to the cluster',
} as const;

function ConnectionState(): JSX.Element {
  const { phase, servedBy, base, roundTripMs } = connection.state.value;
  const away = base !== connection.home ? connection.homeName : null;
  if (needsToken.value || connection.needsSignIn.value) return <p class="connection" />;
  return (
    <div class="connection">
      {away !== null && (
        <p>
          <span class="dot unreachable" />
          {away} {connection.homeRefused ? 'not ready' : 'unreachable'}{' '}
          <a class="strong link" href={`${base}/${location.hash}`}>
            Open on {servedBy}
          </a>
        </p>
      )}
      <p role="status">
        {phase === 'connected' ? (
          <>
            <span class="dot" />
            <b>Connected</b> to {servedBy}
            {roundTripMs !== null && <span class="round-trip">, {`${Math.max(1, Math.round(roundTripMs))} ms`}</span>}
          </>
        ) : (
          <>
            <span class="dot unreachable" />
            {PHASES[phase]}
          </>
        )}
      </p>
    </div>
  );
}
