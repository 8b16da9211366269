/** Links to the runs that have one id, in all services and flows, open or ended. */
import type { JSX } from 'preact';

import { staleList } from '../tab/kit-client.ts';
import { addressOfParts } from '../state/address.ts';
import { findRuns } from '../state/run-search.ts';
import type { FoundRun } from '../state/run-search.ts';
import { Name } from './basics.tsx';
import { useLoad } from './use-load.ts';

/** `id`: null reads nothing. `version`: the runs are read again when it changes. */
export function useRunsWithId(id: string | null, version: number): readonly FoundRun[] {
  return useLoad(id, { read: (signal) => findRuns(staleList(signal), id!), version }).data ?? [];
}

export function RunLinks({ runs }: { readonly runs: readonly FoundRun[] }): JSX.Element {
  return (
    <>
      {runs.map(({ service, flow, id }) => (
        <p key={`${service} ${flow} ${id}`} class="run-state">
          <a class="link" href={addressOfParts('flows', [service, flow, id])}>
            <u>
              <Name text={`${flow} ${id} (${service})`} />
            </u>
          </a>
        </p>
      ))}
    </>
  );
}
