/** A table whose rows stay under the pointer. A pill applies the changes that were held back. */
import type { ComponentChildren, JSX } from 'preact';

import { counted } from '../state/format.ts';
import { useHighlight } from './use-highlight.ts';
import { useHeld } from './use-held.ts';
import type { Held } from './use-held.ts';

export interface Column {
  readonly title: string;
  readonly hint?: string;
  readonly isNumber?: boolean;
  /** Left out on narrow screens. */
  readonly isOptional?: boolean;
  /** Kind of the content, which determines the width. Columns without it share the rest. */
  readonly width?: 'count' | 'time' | 'status' | 'id' | 'dots' | 'bar' | 'text';
}

interface Props<T> {
  readonly label: string;
  readonly columns: readonly Column[];
  readonly rows: readonly T[];
  readonly keyOf: (row: T) => string;
  /** Cells of a row, in the order of the columns. A column is left out if all its cells are ''. */
  readonly cellsOf: (row: T) => readonly ComponentChildren[];
  /** Changes when the list is another one, such as that of another folder. */
  readonly scope?: string;
  readonly isSelected?: (row: T) => boolean;
  /** Changes with the content of the row, which is then highlighted once. */
  readonly versionOf?: (row: T) => string | number;
}

/** Applies the changes that were held back. It stands in an element of the class `held`. */
export function Pill({ held: { changes, apply } }: { readonly held: Held<unknown> }): JSX.Element | null {
  if (changes === 0) return null;
  return (
    <button type="button" class="pill" onClick={apply}>
      {counted(changes, 'change')}
    </button>
  );
}

export function HeldTable<T>({
  label,
  columns,
  rows,
  keyOf,
  cellsOf,
  scope,
  isSelected,
  versionOf,
}: Props<T>): JSX.Element {
  const highlight = useHighlight(scope);
  const held = useHeld(rows, keyOf, scope);
  const classOf = ({ isNumber = false, isOptional = false, width }: Column): string =>
    `${isNumber ? 'num' : ''} ${isOptional ? 'optional' : ''} ${width === undefined ? '' : `is-${width}`}`;
  const cells = held.rows.map(cellsOf);
  const shown = columns.map((column, at) => ({ column, at })).filter(({ at }) => cells.some((row) => row[at] !== ''));
  return (
    <div class="held" {...held.handlers}>
      <Pill held={held} />
      <table aria-label={label} data-rows>
        <thead>
          <tr>
            {shown.map(({ column }) => (
              <th key={column.title} scope="col" class={classOf(column)} title={column.hint}>
                {column.title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {held.rows.map((row, number) => (
            <tr
              key={keyOf(row)}
              class={`${isSelected?.(row) === true ? 'selected' : ''} ${highlight(keyOf(row), versionOf?.(row))}`}
            >
              {shown.map(({ column, at }) => (
                <td key={column.title} class={classOf(column)}>
                  {cells[number]![at]}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
