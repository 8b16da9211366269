/** Finds the rows of a list whose content has changed since the last time. */
import { useRef } from 'preact/hooks';

interface Seen {
  readonly version: string | number;
  readonly changes: number;
}

/** Returns the class of a row. `scope`: the rows of another list are not changes. */
export function useHighlight(scope = ''): (key: string, version: string | number | undefined) => string {
  const seen = useRef({ scope, rows: new Map<string, Seen>() });
  if (seen.current.scope !== scope) seen.current = { scope, rows: new Map() };
  const { rows } = seen.current;
  return (key, version) => {
    if (version === undefined) return '';
    const before = rows.get(key) ?? { version, changes: 0 };
    const changes = before.version === version ? before.changes : before.changes + 1;
    rows.set(key, { version, changes });
    return changes === 0 ? '' : `changed-${changes % 2}`;
  };
}
