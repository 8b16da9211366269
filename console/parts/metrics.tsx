/** Load of the cluster: writes, reads, and the latency of writes. */
import type { JSX } from 'preact';

import { address } from '../tab/address-bar.ts';
import { events, series, statsAt } from '../tab/live.ts';
import { addressOf } from '../state/address.ts';
import { count, latency } from '../state/format.ts';
import { clusterSeries, mean, MINUTES, SECONDS } from '../state/stats.ts';
import { isCurrent } from './basics.tsx';
import { Chart } from './chart.tsx';
import type { Mark } from './chart.tsx';

/** Seconds over which the figures are averaged, so that they can be read. */
const SMOOTH = 5;

export const rate = (value: number): string => (value > 0 && value < 9.95 ? value.toFixed(1) : count(value));

/** Axis of the chosen time range. */
export function axisOf(range: string | undefined): {
  readonly unit: 'seconds' | 'minutes';
  readonly stepMs: number;
  readonly room: number;
} {
  return range === '6h'
    ? { unit: 'minutes', stepMs: 60_000, room: MINUTES }
    : { unit: 'seconds', stepMs: 1000, room: SECONDS };
}

export function RangeSwitch({
  page,
  name,
}: {
  readonly page: 'overview' | 'members';
  readonly name?: string;
}): JSX.Element {
  const { range } = address.value.options;
  return (
    <span class="tabs small" role="group" aria-label="Time range">
      <a href={addressOf(page, name)} aria-current={isCurrent(range === undefined)}>
        5 min
      </a>
      <a href={addressOf(page, name, { range: '6h' })} aria-current={isCurrent(range === '6h')}>
        6 h
      </a>
    </span>
  );
}

/** Elections, which interrupt writes for a moment. */
export function elections(): readonly Mark[] {
  return (events.value ?? [])
    .filter(({ kind, detail }) => kind === 'leader' && detail['change'] === 'elected')
    .map(({ timeMs, subject }) => ({ timeMs, label: `${subject} elected` }))
    .toReversed();
}

export function Metrics(): JSX.Element {
  const { unit, stepMs, room } = axisOf(address.value.options['range']);
  const recent = clusterSeries(series.value, 'seconds');
  const shown = unit === 'seconds' ? recent : clusterSeries(series.value, unit);
  const now = (values: readonly (number | null)[]): number | null => mean(values.slice(-SMOOTH));
  const common = { endMs: statsAt.value, stepMs, room, marks: elections() };
  const p50 = now(recent.writeP50Ms);
  const p99 = now(recent.writeP99Ms);
  return (
    <div class="card metrics span-12">
      {(['writes', 'reads'] as const).map((metric) => (
        <section key={metric}>
          <h2>{metric === 'writes' ? 'Writes' : 'Reads'}</h2>
          <p class="big">
            {rate(now(recent[metric]) ?? 0)}
            <small>per second</small>
          </p>
          <Chart {...common} label={`${metric} per second`} values={shown[metric]} least={10} format={rate} />
        </section>
      ))}
      <section>
        <h2>
          Write latency <RangeSwitch page="overview" />
        </h2>
        <p class="big">
          {p50 === null ? '–' : latency(p50)}
          <small>p50</small>
          {p99 !== null && (
            <small class="and">
              <b>{latency(p99)}</b> p99
            </small>
          )}
        </p>
        <Chart
          {...common}
          label="Write latency, p50 and p99"
          values={shown.writeP50Ms}
          upper={shown.writeP99Ms}
          least={5}
          format={latency}
        />
      </section>
    </div>
  );
}
