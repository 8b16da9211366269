/** Registered services with the health of their instances. */
import type { JSX } from 'preact';

import { address } from '../tab/address-bar.ts';
import { announce, change } from '../tab/changes.ts';
import { cluster, services } from '../tab/live.ts';
import { Age, Empty, Loading, Name, Problem, Time } from '../parts/basics.tsx';
import { DirectButton } from '../parts/change-button.tsx';
import { Fact, Facts, ItemHeading } from '../parts/facts.tsx';
import { HeldTable } from '../parts/held-table.tsx';
import { ServiceCells, Trouble } from '../parts/service-cells.tsx';
import { useLoad } from '../parts/use-load.ts';
import { addressOf, addressOfParts } from '../state/address.ts';
import { byName } from '../state/cluster-status.ts';
import { count } from '../state/format.ts';
import type { ServiceInstance, ServiceSummary } from '../state/types.ts';

export function ServicesPage(): JSX.Element {
  const [service, instance] = address.value.parts;
  if (service === undefined) return <AllServices />;
  return <OneService key={service} name={service} selected={instance ?? null} />;
}

/** Services with a problem come first. */
export function inOrderOfHealth(list: readonly ServiceSummary[]): readonly ServiceSummary[] {
  const troubled = (service: ServiceSummary): number => service.instances - service.passing;
  return list.toSorted((a, b) => Number(troubled(b) > 0) - Number(troubled(a) > 0) || byName(a.name, b.name));
}

function AllServices(): JSX.Element {
  const list = services.value;
  return (
    <>
      <h1>Services</h1>
      <section class="card">
        {list === null && <Loading />}
        {list !== null && list.length === 0 && (
          <Empty text="No services registered." command="kvorum service register NAME --address HOST:PORT" />
        )}
        {list !== null && list.length > 0 && (
          <HeldTable<ServiceSummary>
            label="Services"
            columns={[{ title: 'Service' }, { title: 'Instances' }, { title: 'Versions', isOptional: true }]}
            rows={inOrderOfHealth(list)}
            keyOf={({ name }) => name}
            cellsOf={(service) => [
              <a class="cut block" href={addressOfParts('services', [service.name])}>
                <span class="link">
                  <Name text={service.name} />
                </span>
              </a>,
              <span class="instances">
                <ServiceCells service={service} />
                {count(service.instances)}
                <Trouble service={service} />
              </span>,
              versionsOf(service),
            ]}
          />
        )}
      </section>
    </>
  );
}

/** `1.4.2 ×4, 1.5.0 ×1` */
function versionsOf({ versions = {} }: ServiceSummary): JSX.Element | '' {
  const texts = Object.entries(versions).map(([version, instances]) => `${version} ×${instances}`);
  return texts.length === 0 ? '' : <span class="cut block soft">{texts.join(', ')}</span>;
}

interface View {
  readonly instances: readonly ServiceInstance[];
}

function OneService({ name, selected }: { readonly name: string; readonly selected: string | null }): JSX.Element {
  const loaded = useLoad<View>(`/v1/services/${encodeURIComponent(name)}?consistency=stale`);
  const { data, error } = loaded;
  const rank = { critical: 0, warning: 1, passing: 2 } as const;
  const rows = (data?.instances ?? []).toSorted(
    (a, b) => rank[a.status] - rank[b.status] || byName(a.instance, b.instance),
  );
  const chosen = rows.find(({ instance }) => instance === selected);
  return (
    <>
      <ItemHeading page="services" list="Services" name={name} />
      {error !== null && data === null && <Problem error={error} />}
      {data === null && error === null && <Loading />}
      {data !== null && (
        <div class="grid">
          <section class="card span-12">
            <Age {...loaded} />
            {rows.length === 0 ? (
              <p class="soft">No instances</p>
            ) : (
              <Instances name={name} rows={rows} selected={selected} />
            )}
          </section>
          {chosen !== undefined && <OneInstance service={name} instance={chosen} />}
          {selected !== null && chosen === undefined && (
            <p class="soft span-12">
              <Name text={selected} /> is not registered.
            </p>
          )}
        </div>
      )}
    </>
  );
}

interface InstancesProps {
  readonly name: string;
  readonly rows: readonly ServiceInstance[];
  readonly selected: string | null;
}

function Instances({ name, rows, selected }: InstancesProps): JSX.Element {
  return (
    <HeldTable<ServiceInstance>
      label="Instances"
      scope={name}
      columns={[
        { title: 'Instance' },
        { title: 'Address' },
        { title: 'Version', isOptional: true, width: 'time' },
        { title: 'Weight', isNumber: true, isOptional: true, width: 'count' },
        { title: 'Status', width: 'status' },
        { title: 'Note', isOptional: true },
        { title: 'Node', isOptional: true, width: 'time' },
        { title: 'Since', isOptional: true, width: 'time' },
      ]}
      rows={rows}
      keyOf={({ instance }) => instance}
      versionOf={({ status }) => status}
      isSelected={({ instance }) => instance === selected}
      cellsOf={({ instance, address: at, version, weight, status, note, node, since }) => [
        <a class="cut block" href={addressOfParts('services', [name, instance])}>
          <span class="link">
            <Name text={instance} />
          </span>
        </a>,
        <span class="cut block">
          <Name text={at} mono />
        </span>,
        version === null ? '' : <Name text={version} />,
        count(weight),
        <StatusText status={status} />,
        note === null ? (
          ''
        ) : (
          <span class="cut block">
            <Name text={note} />
          </span>
        ),
        nodeName(node),
        since === undefined ? '' : <Time ms={since} />,
      ]}
    />
  );
}

const TITLES = { passing: 'Passing', warning: 'Warning', critical: 'Critical' } as const;

function StatusText({ status }: Pick<ServiceInstance, 'status'>): JSX.Element {
  if (status === 'passing') return <span class="soft">{TITLES.passing}</span>;
  return <span class={`chip ${status === 'warning' ? 'warn' : 'bad'}`}>{TITLES[status]}</span>;
}

/** Name of a member or agent, its id if it is not known. */
function nodeName(id: string | null): string {
  return cluster.value?.members.find((member) => member.id === id)?.name ?? id ?? '';
}

interface OneProps {
  readonly service: string;
  readonly instance: ServiceInstance;
}

function OneInstance({ service, instance: shown }: OneProps): JSX.Element {
  const { instance, lease, metadata } = shown;
  const path = `/v1/services/${encodeURIComponent(service)}/${encodeURIComponent(instance)}`;
  const deregister = async (): Promise<void> => {
    await change({ method: 'DELETE', path });
    const { address: at, version, weight, status, note, node } = shown;
    const given = Object.entries({ address: at, version, weight, metadata, status, note, node, lease });
    const json = Object.fromEntries(given.filter(([, value]) => value !== null)) as Record<string, string>;
    announce(`${service}/${instance} deregistered`, async () => {
      await change({ method: 'PUT', path, json });
    });
  };
  return (
    <section class="card span-12">
      <header>
        <h2>
          <Name text={instance} />
        </h2>
        <span class="gap" />
        <DirectButton title="Deregister" isDanger run={deregister} />
      </header>
      <Facts>
        {lease !== null && (
          <Fact name="Lease">
            <a class="link" href={addressOf('leases', lease)}>
              {lease}
            </a>
          </Fact>
        )}
        {Object.entries(metadata).map(([name, value]) => (
          <Fact key={name} name={name}>
            <Name text={typeof value === 'string' ? value : JSON.stringify(value)} mono />
          </Fact>
        ))}
      </Facts>
    </section>
  );
}
