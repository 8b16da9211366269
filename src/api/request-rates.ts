/** Requests by principal: as each member reports them, and summed up for the whole cluster. */

/** Stands for the principals beyond the limit of a list. */
export const OTHER_PRINCIPALS = '(others)';
/** Stands for the callers with full access, which have no principal. */
export const NO_PRINCIPAL = '(none)';

/** Requests of one principal. */
export interface RequestRate {
  /** `(none)`: callers with full access. `(others)`: all principals beyond the busiest 50. */
  readonly principal: string;
  /** Requests per second in the last 10 to 20 seconds, renewals and refused requests included. */
  readonly rate: number;
}

export interface ClusterRequests {
  /** The highest rate first. `byMember`: rates by the name of the member that got the requests. */
  readonly principals: readonly (RequestRate & { readonly byMember: Readonly<Record<string, number>> })[];
  /** Members whose requests are missing, because they have not reported. */
  readonly missing: readonly string[];
}

interface Report {
  readonly name: string;
  readonly status?: { readonly requests?: readonly RequestRate[] | undefined } | null | undefined;
}

/** `nodes`: as `cluster()` lists them. `reports`: the members in the answer of `inspect.stats`. */
export function sumRequests(
  nodes: readonly { readonly name: string; readonly role: string }[],
  reports: readonly Report[],
): ClusterRequests {
  const rates = new Map<string, [member: string, rate: number][]>();
  // The requests of an agent count at the member that serves it.
  const missing = new Set(nodes.filter(({ role }) => role !== 'agent').map(({ name }) => name));
  for (const { name, status } of reports) {
    if (status?.requests === undefined) continue;
    missing.delete(name);
    for (const { principal, rate } of status.requests) {
      rates.getOrInsert(principal, []).push([name, rate]);
    }
  }
  const principals = [...rates].map(([principal, ofMembers]) => ({
    principal,
    rate: Math.round(100 * ofMembers.reduce((sum, [, rate]) => sum + rate, 0)) / 100,
    byMember: Object.fromEntries(ofMembers),
  }));
  return { principals: principals.toSorted((one, other) => other.rate - one.rate), missing: [...missing] };
}
