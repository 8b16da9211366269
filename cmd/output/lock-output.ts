/** Text output of locks, their holders and their waiters. */
import { printable, table } from './output.ts';

/** Lock in the answers of the HTTP API. */
export interface JsonLock {
  readonly name: string;
  readonly kind: string;
  readonly limit: number;
  readonly holders: readonly (JsonWaiter & { readonly token: number; readonly since: number })[];
  readonly queue: readonly JsonWaiter[];
}

interface JsonWaiter {
  readonly lease: string;
  readonly mode: string;
  readonly owner: unknown;
  readonly principal?: string;
}

export function showLock({ name, kind, limit, holders, queue }: JsonLock): string {
  if (holders.length + queue.length === 0) return `${printableName(name)} is not in use\n`;
  const of = limit === 1 ? '' : ` of ${limit}`;
  const rows = [
    ...holders.map(({ token, since, ...rest }) => [
      'holds',
      String(token),
      ...who(rest),
      new Date(since).toISOString(),
    ]),
    ...queue.map((waiter) => ['waits', '-', ...who(waiter), '-']),
  ];
  const head = `${kind} ${printableName(name)}: held by ${holders.length}${of}, ${queue.length} waiting\n\n`;
  return head + tableOfHolders(['', 'TOKEN', 'LEASE', 'MODE', 'PRINCIPAL', 'OWNER', 'SINCE'], rows);
}

export function showLocks(locks: readonly JsonLock[]): string {
  return tableOfHolders(
    ['NAME', 'KIND', 'HELD', 'WAITING', 'TOKEN', 'PRINCIPAL', 'OWNER'],
    locks.map(({ name, kind, limit, holders, queue }) => [
      printable(name),
      kind,
      limit === 1 ? String(holders.length) : `${holders.length}/${limit}`,
      String(queue.length),
      String(holders.at(-1)?.token ?? '-'),
      holders.at(-1)?.principal ?? '-',
      holders.length === 0 ? '-' : showOwner(holders.at(-1)?.owner),
    ]),
  );
}

/** Leaves out the column PRINCIPAL if no row has one, as in a cluster without an access policy. */
export function tableOfHolders(header: readonly string[], rows: readonly (readonly string[])[]): string {
  const column = header.indexOf('PRINCIPAL');
  if (rows.some((row) => row[column] !== '-')) return table(header, rows);
  return table(
    header.toSpliced(column, 1),
    rows.map((row) => row.toSpliced(column, 1)),
  );
}

export function showOwner(owner: unknown): string {
  return owner === null || owner === undefined ? '-' : printable(JSON.stringify(owner));
}

/** Quotes a name, so that its end is visible. */
export function printableName(name: string): string {
  return `"${printable(name)}"`;
}

function who({ lease, mode, owner, principal = '-' }: JsonWaiter): string[] {
  return [lease, mode, principal, showOwner(owner)];
}
