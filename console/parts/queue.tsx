/** Holder and waiters of a lock as dots. */
import type { JSX } from 'preact';

import { counted } from '../state/format.ts';

/** Waiters with a dot of their own. */
const MOST = 5;

interface Props {
  /** Absent: only the waiters are shown. */
  readonly held?: number;
  readonly waiting: number;
  /** Shows the number of the waiters without a dot. Default: true. */
  readonly withRest?: boolean;
}

export function Queue({ held, waiting, withRest = true }: Props): JSX.Element {
  const text = `${held === undefined ? '' : `${counted(held, 'holder')}, `}${waiting} waiting`;
  return (
    <span class="queue" title={text} role="img" aria-label={text}>
      {held !== undefined && held > 0 && <i class="holder" />}
      {Array.from({ length: Math.min(MOST, waiting) }, (_, at) => (
        <i key={at} />
      ))}
      {withRest && waiting > MOST && <span>+{waiting - MOST}</span>}
    </span>
  );
}
