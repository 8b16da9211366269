/** The cells of a set: their list, and the way to the same page of another cell. */
import { signal } from '@preact/signals';
import type { JSX } from 'preact';

import type { CellList, CellState } from '../../src/api/inspect.ts';
import { KvorumError } from '../../src/errors.ts';
import { cellDetail, worstFirst } from '../state/cells.ts';
import { Card } from './basics.tsx';
import { usePoll } from './use-poll.ts';

/** Pause between two reads, ms. */
const PAUSE_MS = 3000;

const CHIPS = {
  healthy: ['chip', 'Healthy'],
  degraded: ['chip warn', 'Degraded'],
  down: ['chip bad', 'Down'],
  unknown: ['soft', 'Unknown'],
} as const;

/** Null unless the cluster is one of several cells. */
export const cellList = signal<CellList | null>(null);

/** Keeps `cellList` up to date. A cluster that is no cell gets one request. */
export function useCells(): void {
  usePoll<CellList>('/v1/cells', PAUSE_MS, (answer) => {
    if (KvorumError.is(answer)) return false;
    cellList.value = answer.cells.length > 1 ? answer : null;
    return cellList.value !== null;
  });
}

/** Name of a cell, with a link to the present page in its console. The link has no token. */
export function CellLink({ cell: { index, url } }: { readonly cell: CellState }): JSX.Element {
  if (url === null || index === cellList.value?.index) return <span>Cell {index}</span>;
  return (
    <a class="strong link" href={url + location.hash} rel="noreferrer">
      Cell {index}
    </a>
  );
}

/** Says that a page shows one cell only. */
export function CellNotice(): JSX.Element | null {
  const list = cellList.value;
  if (list === null) return null;
  const others = list.cells.filter(({ index }) => index !== list.index);
  return (
    <p class="soft cell-notice">
      This page and the search show only cell {list.index} of {list.cells.length}. The rest is in:{' '}
      {others.map((cell, at) => (
        <span key={cell.index}>
          {at > 0 && ', '}
          <CellLink cell={cell} />
          {cell.state === 'down' && ' (down)'}
        </span>
      ))}
    </p>
  );
}

export function CellsCard(): JSX.Element | null {
  const list = cellList.value;
  if (list === null) return null;
  return (
    <Card title="Cells">
      <ul class="rows">
        {worstFirst(list).map((cell) => (
          <li key={cell.index}>
            <CellLink cell={cell} />
            <span class="soft cut">
              {cell.index === list.index && 'Shown on this page. '}
              {cellDetail(cell)}
            </span>
            <span class="end">
              <span class={CHIPS[cell.state][0]}>{CHIPS[cell.state][1]}</span>
            </span>
          </li>
        ))}
      </ul>
    </Card>
  );
}
