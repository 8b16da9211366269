/** Words and order for the cells of a set. */
import type { CellList, CellState } from '../../src/api/inspect.ts';

const SEVERITY = ['down', 'degraded', 'unknown', 'healthy'] as const;

/** Returns the cells, the worst first. */
export function worstFirst({ cells }: CellList): readonly CellState[] {
  return cells.toSorted((a, b) => SEVERITY.indexOf(a.state) - SEVERITY.indexOf(b.state));
}

/** `Cell 1 down`, for the worst of the other cells. Null if no other cell has a known problem. */
export function cellsHeading(list: CellList): { readonly text: string; readonly tone: 'bad' | 'warn' } | null {
  const others = worstFirst(list).filter(({ index }) => index !== list.index);
  const state = others[0]?.state;
  if (state !== 'down' && state !== 'degraded') return null;
  const indexes = others.filter((cell) => cell.state === state).map(({ index }) => index);
  const text = `${indexes.length === 1 ? 'Cell' : 'Cells'} ${indexes.join(', ')} ${state}`;
  return { text, tone: state === 'down' ? 'bad' : 'warn' };
}

export function cellDetail({ state, nodes, ready }: CellState): string {
  if (nodes !== null) return `${ready} of ${nodes} nodes ready`;
  return state === 'down' ? 'No node answers' : 'No address: start this node with --cells';
}
