/** One run of a flow, whether it has finished or not. */
import type { JSX } from 'preact';

import { KvorumError } from '../../src/errors.ts';
import { awaitedBeforeEnd, cellOfKey, readRun, shardOf, tagsText } from '../../src/kit/browser-tools.ts';
import type { RunDescription } from '../../src/kit/browser-tools.ts';
import { readerOf, staleList } from '../tab/kit-client.ts';
import { Age, Loading, Name, Problem, Time } from '../parts/basics.tsx';
import { CellLink, cellList } from '../parts/cells.tsx';
import { CommandLine } from '../parts/change-button.tsx';
import { ErrorText } from '../parts/error-text.tsx';
import { Fact, Facts, ItemHeading } from '../parts/facts.tsx';
import { RunLinks, useRunsWithId } from '../parts/run-links.tsx';
import { NoInstance, RunState, useOwners } from '../parts/run-state.tsx';
import { useLoad } from '../parts/use-load.ts';
import { addressOfParts } from '../state/address.ts';
import { kitCommand } from '../state/repair-form.ts';
import { jsonText, repairText } from '../state/run-facts.ts';
import type { FoundRun } from '../state/run-search.ts';
import { showValue } from '../state/value.ts';
import { RunActions } from './run-actions.tsx';
import { Steps } from './run-steps.tsx';

export function RunPage({ service, flow, id }: FoundRun): JSX.Element {
  const here = addressOfParts('flows', [service, flow, id]);
  const loaded = useLoad(here, { read: (signal) => read({ service, flow, id }, signal) });
  const { data, error } = loaded;
  const run = data?.run ?? null;
  const isOpen = run?.endedAt === null;
  const ownerOf = useOwners(service, isOpen ? loaded.at : 0);
  return (
    <>
      <ItemHeading page="flows" list="Flows" name={`${flow} ${id}`}>
        {run !== null && <RunActions service={service} run={run} onChange={loaded.reload} />}
      </ItemHeading>
      {data === null && (error === null ? <Loading /> : <Problem error={error} />)}
      {data !== null && run === null && (
        <section class="card run">
          <Age {...loaded} />
          <MissingRun service={service} id={id} />
        </section>
      )}
      {run !== null && (
        <section class="card run">
          <Age {...loaded} />
          {isOpen && <NoInstance service={service} at={loaded.at} />}
          <Facts>
            <Fact name="Service">
              <a class="link" href={addressOfParts('flows', [service])}>
                <Name text={service} />
              </a>
            </Fact>
            {run.parent !== undefined && (
              <Fact name="Parent">
                <a class="link" href={addressOfParts('flows', [service, run.parent.flow, run.parent.id])}>
                  <Name text={`${run.parent.flow} ${run.parent.id}`} />
                </a>
              </Fact>
            )}
            <Fact name="State">
              <RunState state={run.state} />
            </Fact>
            <Text name="Owner" text={isOpen ? (ownerOf(shardOf(id)) ?? '–') : null} />
            <Moment name="Started" ms={run.startedAt} />
            <Moment name="Ended" ms={run.endedAt} />
            <Text name="Version" text={run.version} />
          </Facts>
          <Details service={service} run={run} />
          <Steps service={service} run={run} here={(rows) => addressOfParts('flows', [service, flow, id], { rows })} />
        </section>
      )}
    </>
  );
}

function MissingRun({ service, id }: Omit<FoundRun, 'flow'>): JSX.Element {
  const list = cellList.value;
  const cell = list?.cells[cellOfKey(id, list.cells.length)];
  if (cell !== undefined && cell.index !== list?.index) {
    return (
      <p>
        This cell has no such run of <Name text={service} />. Runs with this id belong to <CellLink cell={cell} />.
      </p>
    );
  }
  return (
    <>
      <p>
        The cluster has no such run of <Name text={service} />.
      </p>
      <p class="soft">
        It has not started, or its record has expired. Records stay for up to a day. A service with a database keeps
        them longer, in its table <code>kit_runs</code>.
      </p>
    </>
  );
}

async function read(name: FoundRun, signal: AbortSignal): Promise<{ readonly run: RunDescription | null }> {
  try {
    return { run: await readRun(readerOf(staleList(signal)), name) };
  } catch (cause) {
    if (KvorumError.is(cause) || signal.aborted) throw cause;
    throw new KvorumError('ERR_CORRUPT', 'The keys of this run have values that the kit has not written.', { cause });
  }
}

function Details({ service, run }: { readonly service: string; readonly run: RunDescription }): JSX.Element {
  const { flow, id, reason, error, input, result, repairs } = run;
  // The cause of a failure is often in a service that a step has called with the same id.
  const others = useRunsWithId((error ?? reason) === null ? null : id, run.endedAt ?? 0).filter(
    (each) => each.service !== service || each.flow !== flow,
  );
  return (
    <Facts isWide>
      <Text name="Waits for" text={awaitedBeforeEnd(run)} />
      <Text name="Reason" text={reason === error?.message ? null : reason} />
      {run.state === 'held' && (
        <Fact name="Ways on">
          <p>
            Nothing is executed or undone. A deploy with code that fits continues the run by itself. If a step has
            changed, you can also decide for this run: <code>--step NEW=OLD</code> for a renamed step,{' '}
            <code>--run NEW</code> or <code>--skip NEW</code> for an added step, <code>--removed OLD</code> for a
            removed step.
          </p>
          <CommandLine title="Command" text={kitCommand('continue', [service, flow, id], ['--step', 'NEW=OLD'])} />
        </Fact>
      )}
      {error !== null && (
        <Fact name="Error">
          <ErrorText error={error} />
        </Fact>
      )}
      {others.length > 0 && (
        <Fact name="Runs with this id">
          <RunLinks runs={others} />
        </Fact>
      )}
      <Text name="Requested, not done yet" text={run.requestedRepairs?.join(', ') ?? null} />
      {repairs.length > 0 && (
        <Fact name="Repairs">
          {repairs.map((repair, at) => (
            <p key={at}>
              <Time ms={repair.at} /> <Name text={repairText(repair)} />
            </p>
          ))}
        </Fact>
      )}
      <Text name="Tags" text={tagsText(run)} />
      {run.progress !== undefined && <Value name="Progress" json={jsonText(run.progress, false)} />}
      {input !== null && <Value name="Input" json={jsonText(input, run.isInputShortened)} />}
      {result !== null && <Value name="Result" json={jsonText(result, false)} />}
      <Text name="Steps that the code no longer asked for" text={run.unusedSteps.join(', ') || null} />
      <Text name="Trace" text={run.trace} />
    </Facts>
  );
}

function Text({ name, text }: { readonly name: string; readonly text: string | null }): JSX.Element | null {
  if (text === null) return null;
  return (
    <Fact name={name}>
      <Name text={text} />
    </Fact>
  );
}

function Moment({ name, ms }: { readonly name: string; readonly ms: number | null }): JSX.Element | null {
  if (ms === null) return null;
  return (
    <Fact name={name}>
      <Time ms={ms} />
    </Fact>
  );
}

function Value({ name, json }: { readonly name: string; readonly json: string }): JSX.Element {
  const { text, isCut } = showValue(new TextEncoder().encode(json), 'json');
  return (
    <Fact name={name}>
      <pre class="value" tabIndex={0}>
        {text}
        {isCut && '…'}
      </pre>
    </Fact>
  );
}
