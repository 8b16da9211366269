/** Shard spaces: instances of a service, and the shards that each of them owns. */
import type { JSX } from 'preact';

import { FAILING_SUFFIX, failingInstances } from '../../src/api/shard-failures.ts';
import type { FailingInstance, FailureEntry } from '../../src/api/shard-failures.ts';
import { shardOfKey } from '../../src/base/key-hash.ts';
import { address, open } from '../tab/address-bar.ts';
import { Age, Empty, Loading, Name, Problem, Time } from '../parts/basics.tsx';
import { Fact, Facts, ItemHeading } from '../parts/facts.tsx';
import { rate } from '../parts/metrics.tsx';
import { useLoad } from '../parts/use-load.ts';
import { addressOf } from '../state/address.ts';
import { clock, count } from '../state/format.ts';
import { byOwner, ENDS, grantedAt, shadeOf, sumOfLoads } from '../state/shard-loads.ts';
import type { Loads } from '../state/shard-loads.ts';
import type { PastShardOwner, ShardInstance, ShardMap, ShardSpace, ShardState } from '../state/types.ts';

/** Most shards that are drawn as cells. */
const MOST_CELLS = 2048;
/** Most spaces whose state is shown in the list. Each state costs a request for the map. */
const MOST_STATES = 100;

export function ShardsPage(): JSX.Element {
  const { name } = address.value;
  return name === '' ? <AllSpaces /> : <OneSpace key={name} name={name} />;
}

function AllSpaces(): JSX.Element {
  const loaded = useLoad<{ readonly spaces: readonly ShardSpace[] }>('/v1/shards');
  const { data, error } = loaded;
  return (
    <>
      <h1>Shards</h1>
      <section class="card">
        <Age {...loaded} />
        {error !== null && data === null && <Problem error={error} />}
        {data === null && error === null && <Loading needsLeader />}
        {data?.spaces.length === 0 && <Empty text="No shard spaces yet." command="kvorum shards run NAME -- COMMAND" />}
        {data !== null && data.spaces.length > 0 && (
          <table data-rows>
            <thead>
              <tr>
                <th scope="col">Name</th>
                <th scope="col" class="num">
                  Shards
                </th>
                <th scope="col">State</th>
              </tr>
            </thead>
            <tbody>
              {data.spaces.map(({ space, shards, paused, version }, at) => (
                <tr key={space}>
                  <td>
                    <a class="link" href={addressOf('shards', space)}>
                      <Name text={space} />
                    </a>
                  </td>
                  <td class="num">{count(shards)}</td>
                  <td>
                    {paused && <span class="chip warn">Paused</span>}
                    {!paused && at < MOST_STATES && <SpaceState space={space} version={version} />}
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        )}
      </section>
    </>
  );
}

function useFailing(space: string): readonly FailingInstance[] {
  const path = `/v1/services/${encodeURIComponent(space + FAILING_SUFFIX)}`;
  return failingInstances(useLoad<{ readonly instances: readonly FailureEntry[] }>(path).data?.instances ?? []);
}

/** Shows nothing to a caller that may not read the space. */
function SpaceState({ space, version }: Pick<ShardSpace, 'space' | 'version'>): JSX.Element | null {
  const { data } = useLoad<ShardMap>(`/v1/shards/${encodeURIComponent(space)}`, { version });
  if (data === null) return null;
  return data.instances.length === 0 ? <span class="chip warn">No instances</span> : <span class="soft">Active</span>;
}

function OneSpace({ name }: { readonly name: string }): JSX.Element {
  const loaded = useLoad<ShardMap>(`/v1/shards/${encodeURIComponent(name)}`);
  const { data, error } = loaded;
  const { key = '', shard: chosen } = address.value.options;
  const selected = key === '' || data === null ? chosen : String(shardOfKey(key, data.shards));
  const failing = useFailing(name);
  const loads = useLoad<{ readonly loads: Loads }>(`/v1/shards/${encodeURIComponent(name)}/load`).data?.loads ?? [];
  const hasLoads = loads.some((load) => load !== null);
  const most = loads.reduce<number>((max, load) => Math.max(max, load ?? 0), 0);
  const owned = byOwner(data?.owners ?? []);
  const free = owned.get(null) ?? [];
  const shard = data?.owners.find((each) => String(each.shard) === selected);
  const choose = (number: string): void => open(addressOf('shards', name, { shard: number }), true);
  return (
    <>
      <ItemHeading page="shards" list="Shards" name={name}>
        {data?.paused === true && <span class="chip warn">Paused</span>}
      </ItemHeading>
      {error !== null && data === null && <Problem error={error} />}
      {data === null && error === null && <Loading rows={8} needsLeader />}
      {data !== null && (
        <div class="grid">
          {failing.length > 0 && <FailingInstances failing={failing} />}
          <section class="card span-12">
            <header>
              <h2>{count(data.shards)} shards</h2>
              <input
                class="gap find-owner"
                type="search"
                aria-label="Find the owner of a key"
                placeholder="Find the owner of a key"
                value={key}
                spellcheck={false}
                onInput={({ currentTarget }) => open(addressOf('shards', name, { key: currentTarget.value }), true)}
              />
              <label class="find-shard">
                Shard
                <input
                  type="text"
                  inputMode="numeric"
                  value={selected ?? ''}
                  onInput={({ currentTarget }) => choose(currentTarget.value)}
                />
              </label>
            </header>
            <Age {...loaded} />
            <table class="shard-table">
              <thead>
                <tr>
                  <th scope="col">Instance</th>
                  <th scope="col" class="num">
                    Shards
                  </th>
                  {hasLoads && (
                    <th scope="col" class="num load" title="Units of work per second">
                      Load
                    </th>
                  )}
                  <th scope="col">
                    <span class="hidden">Map</span>
                  </th>
                </tr>
              </thead>
              <tbody>
                {data.instances.map((instance) => (
                  <InstanceRow
                    key={instance.lease}
                    instance={instance}
                    own={owned.get(instance.lease) ?? []}
                    all={data.shards}
                    loads={hasLoads ? loads : null}
                    most={most}
                    selected={selected}
                    choose={choose}
                  />
                ))}
                {free.length > 0 && (
                  <tr>
                    <td class="warn">Unassigned</td>
                    <td class="num">{count(free.length)}</td>
                    {hasLoads && <td />}
                    <td>
                      <Cells shards={free} all={data.shards} selected={selected} choose={choose} />
                    </td>
                  </tr>
                )}
              </tbody>
            </table>
          </section>
          {shard !== undefined && (
            <OneShard space={name} shard={shard} instances={data.instances} load={loads[shard.shard] ?? null} />
          )}
        </div>
      )}
    </>
  );
}

function FailingInstances({ failing }: { readonly failing: readonly FailingInstance[] }): JSX.Element {
  return (
    <section class="card span-12">
      <header>
        <h2>Instances that cannot work</h2>
      </header>
      <table>
        <thead>
          <tr>
            <th scope="col">Instance</th>
            <th scope="col">State</th>
            <th scope="col">Reason</th>
          </tr>
        </thead>
        <tbody>
          {failing.map(({ lease, name, state, reason }) => (
            <tr key={lease}>
              <td>
                <Name text={name} />
              </td>
              <td>
                <span class="chip warn">{state === 'withdrawn' ? 'Withdrawn' : 'Failing'}</span>
              </td>
              <td>{reason}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

interface ChoiceProps {
  readonly selected: string | undefined;
  readonly choose: (shard: string) => void;
}

interface RowProps extends ChoiceProps {
  readonly instance: ShardInstance;
  readonly own: readonly ShardState[];
  readonly all: number;
  /** Null if no instance reports its load. */
  readonly loads: Loads | null;
  readonly most: number;
}

function InstanceRow({ instance, own, all, loads, most, ...choice }: RowProps): JSX.Element {
  const { name, appVersion, leaving } = instance;
  const details = [instance.address, appVersion].filter((text) => text !== null).join(' · ');
  const load = loads === null ? null : sumOfLoads(loads, own);
  return (
    <tr>
      <td>
        <Name text={name} /> {leaving && <span class="chip warn">Leaving</span>}
        {details !== '' && (
          <small class="faint">
            <Name text={details} />
          </small>
        )}
      </td>
      <td class="num">{count(own.length)}</td>
      {loads !== null && <td class="num">{load === null ? '–' : rate(load)}</td>}
      <td>
        <Cells shards={own} all={all} loads={loads} most={most} {...choice} />
      </td>
    </tr>
  );
}

interface CellsProps extends ChoiceProps {
  readonly shards: readonly ShardState[];
  readonly all: number;
  readonly loads?: Loads | null;
  /** Load of the busiest shard of the space. */
  readonly most?: number;
}

function Cells({ shards, all, loads = null, most = 0, selected, choose }: CellsProps): JSX.Element | null {
  if (all > MOST_CELLS) return null;
  const kindOf = ({ lease, draining }: ShardState): string => (lease === null ? 'critical' : draining ? 'warning' : '');
  return (
    <span class="shard-cells">
      {shards.map((shard) => {
        const load = loads?.[shard.shard] ?? null;
        const shade = shadeOf(load, most);
        return (
          // The field above does the same for the keyboard.
          <i
            key={shard.shard}
            class={`${kindOf(shard)} ${String(shard.shard) === selected ? 'chosen' : ''}`}
            style={shade === null ? undefined : { '--load': `${shade}%` }}
            title={`Shard ${shard.shard}${load === null ? '' : `, ${rate(load)} per second`}`}
            onClick={() => choose(String(shard.shard))}
          />
        );
      })}
    </span>
  );
}

interface ShardProps {
  readonly space: string;
  readonly shard: ShardState;
  readonly instances: readonly ShardInstance[];
  readonly load: number | null;
}

function OneShard({ space, shard: state, instances, load }: ShardProps): JSX.Element {
  const { shard, lease, token, draining, next, pinned, waitUntil } = state;
  const nameOf = (id: string | null): string => instances.find((each) => each.lease === id)?.name ?? id ?? '';
  const path = `/v1/shards/${encodeURIComponent(space)}/history?shard=${shard}`;
  const { data } = useLoad<{ readonly owners: readonly PastShardOwner[] }>(path, { version: token ?? 0 });
  const past = data?.owners ?? [];
  return (
    <section class="card span-12">
      <header>
        <h2>Shard {shard}</h2>
      </header>
      <Facts>
        <Fact name="Owner">{lease === null ? 'Unassigned' : <Name text={nameOf(lease)} />}</Fact>
        {token !== null && <Fact name="Shard token">{token}</Fact>}
        {load !== null && <Fact name="Load">{rate(load)} per second</Fact>}
        {draining && <Fact name="State">{next === null ? 'Draining' : `Handoff to ${nameOf(next)}`}</Fact>}
        {pinned && <Fact name="Pinned">An operator moved it to its owner</Fact>}
        {waitUntil !== null && <Fact name="Waits until">{clock(waitUntil)}</Fact>}
      </Facts>
      {(token !== null || past.length > 0) && (
        <>
          <h3>History</h3>
          <table data-rows>
            <thead>
              <tr>
                <th scope="col">Owner</th>
                <th scope="col">From</th>
                <th scope="col">Until</th>
                <th scope="col">Reason</th>
              </tr>
            </thead>
            <tbody>
              {token !== null && (
                <tr>
                  <td>
                    <Name text={nameOf(lease)} />
                  </td>
                  <td>
                    <Time ms={grantedAt(token)} />
                  </td>
                  <td class="soft">now</td>
                  <td />
                </tr>
              )}
              {past
                // The history may be newer than the map.
                .filter((owner) => owner.token !== token)
                .map((owner) => (
                  <tr key={owner.token}>
                    <td>
                      <Name text={owner.instance} />
                    </td>
                    <td>
                      <Time ms={grantedAt(owner.token)} />
                    </td>
                    <td>
                      <Time ms={owner.endMs} />
                    </td>
                    <td>{ENDS[owner.end] ?? owner.end}</td>
                  </tr>
                ))}
            </tbody>
          </table>
        </>
      )}
    </section>
  );
}
