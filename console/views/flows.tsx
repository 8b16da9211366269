/** Flows of services that use `kvorum/kit`: their runs, and events that were not processed. */
import { useRef } from 'preact/hooks';
import type { JSX } from 'preact';

import { address } from '../tab/address-bar.ts';
import { Empty, isCurrent, Loading, Name, Problem } from '../parts/basics.tsx';
import { flowProblems } from '../parts/use-flow-problems.ts';
import { useLoad } from '../parts/use-load.ts';
import { addressOfParts } from '../state/address.ts';
import { mostUrgent, problemsText, sumOf } from '../state/flow-problems.ts';
import { count } from '../state/format.ts';
import { withQuery } from '../state/key-path.ts';
import { SERVICES_QUERY, servicesOf } from '../state/run-records.ts';
import type { KeyList } from '../state/types.ts';
import { ParkedEvents } from './parked-events.tsx';
import { RunTable } from './run-table.tsx';
import { RunPage } from './run.tsx';

export function FlowsPage(): JSX.Element {
  const [service, flow, id] = address.value.parts;
  if (service !== undefined && flow !== undefined && id !== undefined) {
    return <RunPage key={JSON.stringify([service, flow, id])} {...{ service, flow, id }} />;
  }
  return <Services service={service} />;
}

function Services({ service }: { readonly service: string | undefined }): JSX.Element {
  const { data, error } = useLoad<KeyList>(withQuery('/v1/kv', { ...SERVICES_QUERY, consistency: 'stale' }));
  const names = data === null ? [] : servicesOf(data);
  const problems = flowProblems.value;
  // The page stays on its service when the problems change.
  const first = useRef<string | undefined>(undefined);
  if (service !== undefined) first.current = undefined;
  else if (problems !== null) first.current ??= mostUrgent(problems) ?? names[0];
  const shown = service ?? first.current;
  const isUnknown = service !== undefined && data?.nextCursor === null && !names.includes(service);
  return (
    <>
      <h1>Flows</h1>
      {error !== null && data === null && <Problem error={error} />}
      {shown === undefined && error === null && (data === null || names.length > 0) && <Loading />}
      {data !== null && names.length === 0 && !isUnknown && (
        <section class="card">
          <Empty text="No flows yet." />
        </section>
      )}
      {names.length > (isUnknown ? 0 : 1) && (
        <div class="filters">
          <nav class="tabs" aria-label="Service">
            {names.map((name) => (
              <a key={name} href={addressOfParts('flows', [name])} aria-current={isCurrent(name === shown)}>
                <Name text={name} />
                <ProblemCount service={name} />
              </a>
            ))}
          </nav>
        </div>
      )}
      {isUnknown && (
        <p class="soft run-state">
          The cluster has no runs or events of a service <Name text={service} />.
        </p>
      )}
      {shown !== undefined && !isUnknown && (
        <div key={shown} class="grid">
          <RunTable service={shown} />
          <ParkedEvents service={shown} />
        </div>
      )}
    </>
  );
}

function ProblemCount({ service }: { readonly service: string }): JSX.Element | null {
  const own = (flowProblems.value ?? []).filter((each) => each.service === service);
  const problems = sumOf(own, 'held', 'stuck', 'parked');
  if (problems === 0) return null;
  return (
    <span class="chip warn" title={problemsText(own)}>
      {count(problems)}
    </span>
  );
}
