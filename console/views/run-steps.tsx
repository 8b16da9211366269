/** Steps, waits and undos of a run on one time axis. */
import type { JSX } from 'preact';

import { childrenText, settlementsOf } from '../../src/kit/browser-tools.ts';
import type {
  ChildrenDescription,
  RunDescription,
  RunError,
  RunRepair,
  StepDescription,
} from '../../src/kit/browser-tools.ts';
import { address } from '../tab/address-bar.ts';
import { clusterNow } from '../tab/live.ts';
import { Name, Time } from '../parts/basics.tsx';
import { ErrorText } from '../parts/error-text.tsx';
import { useNow } from '../parts/use-now.ts';
import { addressOfParts } from '../state/address.ts';
import { clockSeconds, count, counted, elapsed, moment, utc } from '../state/format.ts';
import { resultText } from '../state/run-facts.ts';
import { timelineOf } from '../state/timeline.ts';
import type { Row, Timeline } from '../state/timeline.ts';

/** Steps that are shown at first. A run has up to 1,000. */
const FIRST_ROWS = 100;
const MOST_ROWS = 1000;

interface StepsProps {
  readonly service: string;
  readonly run: RunDescription;
  /** Address of this page with a number of rows. */
  readonly here: (rows: number) => string;
}

export function Steps({ service, run, here }: StepsProps): JSX.Element {
  const now = useNow(clusterNow);
  const rows = Math.min(MOST_ROWS, Number(address.value.options['rows']) || FIRST_ROWS);
  const timeline = timelineOf(run, rows, now);
  const { length } = run.steps;
  return (
    <>
      <h2 class="part">Steps</h2>
      {timeline.rows.length === 0 && run.omittedSteps === 0 && <p class="soft">None stored</p>}
      {length > rows && (
        <a class="button" href={here(MOST_ROWS)}>
          Show all {count(length)}
        </a>
      )}
      <Axis timeline={timeline} now={now} />
      <ol class={`timeline ${timeline.axis === null ? 'untimed' : ''}`}>
        {timeline.rows.map((row) => (
          <Line key={row.name ?? ''} service={service} row={row} repairs={run.repairs} />
        ))}
      </ol>
      {run.omittedSteps > 0 && <p class="soft">The record had no room for {counted(run.omittedSteps, 'more step')}.</p>}
    </>
  );
}

function Axis({ timeline: { axis }, now }: { readonly timeline: Timeline; readonly now: number }): JSX.Element | null {
  if (axis === null) return null;
  const { from, to } = axis;
  const textOf = (ms: number): string => {
    const text = moment(ms, now);
    return to - from < 600_000 ? `${text.slice(0, -5)}${clockSeconds(ms)}` : text;
  };
  return (
    <p class="timeline-axis">
      <time title={utc(from)}>{textOf(from)}</time>
      <time title={utc(to)}>{to >= now ? 'now' : textOf(to)}</time>
    </p>
  );
}

interface LineProps {
  readonly service: string;
  readonly row: Row;
  readonly repairs: readonly RunRepair[];
}

function Line({ service, row, repairs }: LineProps): JSX.Element {
  const { text, bars, tookMs, isOpen, step } = row;
  return (
    <li>
      <span>
        <Name text={text} />
      </span>
      <span class="track">
        {bars.map(({ kind, start, length }) => (
          <i
            key={kind}
            class={`${kind} ${isOpen ? 'open' : ''}`}
            style={{ left: `${start * 100}%`, width: `${length * 100}%` }}
          />
        ))}
      </span>
      <span class="num soft">{tookMs !== null && elapsed(tookMs)}</span>
      {step !== null && <Outcome step={step} repairs={repairs} />}
      {step?.children !== undefined && <ChildLinks service={service} runs={step.children} />}
    </li>
  );
}

function ChildLinks({ service, runs }: { readonly service: string; readonly runs: ChildrenDescription }): JSX.Element {
  return (
    <small>
      <span>{childrenText(runs)}</span>
      {runs.ids.map((id) => (
        <a key={id} class="link" href={addressOfParts('flows', [service, runs.flow, id])}>
          <Name text={id} />
        </a>
      ))}
      {runs.count > runs.ids.length && <span>and {count(runs.count - runs.ids.length)} more</span>}
    </small>
  );
}

function Outcome({ step, repairs }: { readonly step: StepDescription } & Pick<LineProps, 'repairs'>): JSX.Element {
  const { state, attempts, error, due, undo } = step;
  const result = resultText(step);
  const { ofStep, ofUndo } = settlementsOf(repairs, step);
  return (
    <>
      <small>
        {attempts > 1 && <span>{counted(attempts, 'attempt')}</span>}
        {result !== null && <Name text={result} mono />}
        {state === 'open' && due !== null && (
          <span>
            Until <Time ms={due} />
          </span>
        )}
      </small>
      <Failure error={error} />
      <Settled text={`Settled by hand${ofStep?.withoutEffect ? ', without effect' : ''}`} repair={ofStep} />
      <Settled text="Undo settled by hand" repair={ofUndo} />
      {undo !== null && ofUndo === undefined && (
        <small>
          <span class="chip warn">
            {undo.state === 'finished' ? 'Undone' : undo.isRepeatingStep === true ? 'Repeated before its undo' : 'Undo'}
          </span>
          {undo.attempts > 1 && <span>{counted(undo.attempts, 'attempt')}</span>}
        </small>
      )}
      <Failure error={undo?.error ?? null} />
    </>
  );
}

function Settled({
  text,
  repair,
}: {
  readonly text: string;
  readonly repair: RunRepair | undefined;
}): JSX.Element | null {
  if (repair === undefined) return null;
  return (
    <small>
      <span class="chip warn">{text}</span>
      <Name text={repair.note ?? ''} />
    </small>
  );
}

function Failure({ error }: { readonly error: RunError | null }): JSX.Element | null {
  if (error === null) return null;
  return (
    <div class="failure">
      <ErrorText error={error} />
    </div>
  );
}
