/** The findings of `kvorum doctor` and the alerts, on the overview. */
import { useEffect, useState } from 'preact/hooks';
import type { JSX } from 'preact';

import type { Finding } from '../../src/api/findings.ts';
import { KvorumError } from '../../src/errors.ts';
import { connection, needsToken } from '../live.ts';
import { kindOf, problemsIn } from '../state/findings.ts';
import { visibleName } from '../state/text.ts';
import { Card } from './basics.tsx';

/** Pause between two reads, ms. */
const PAUSE_MS = 5000;

const CHIPS = { Failure: 'chip bad', Warning: 'chip warn', Advice: 'chip plain' } as const;

/** Returns the present problems, and reads them again while the component is shown. */
export function useProblems(): readonly Finding[] {
  const [problems, setProblems] = useState<readonly Finding[]>([]);
  const isRefused = needsToken.value;
  useEffect(() => {
    if (isRefused) return undefined;
    const ending = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const read = async (): Promise<void> => {
      try {
        if (!document.hidden) {
          const request = { method: 'GET', path: '/v1/findings' } as const;
          const { data } = await connection.call<{ findings: Finding[] }>(request, { signal: ending.signal });
          setProblems(problemsIn(data.findings));
        }
      } catch (error) {
        if (ending.signal.aborted) return;
        if (!KvorumError.is(error)) throw error;
        // The cluster counts what its policy refuses.
        if (error.code === 'ERR_FORBIDDEN') return;
        // An agent, or a member of an earlier release, has no findings.
        if (!error.retryable) setProblems([]);
      }
      if (!ending.signal.aborted) timer = setTimeout(() => void read(), PAUSE_MS);
    };
    void read();
    return () => {
      ending.abort();
      clearTimeout(timer);
    };
  }, [isRefused]);
  return problems;
}

export function FindingsCard({ problems }: { readonly problems: readonly Finding[] }): JSX.Element | null {
  if (problems.length === 0) return null;
  return (
    <Card title="Findings">
      <ul class="rows findings">
        {problems.map((problem, at) => (
          <li key={at}>
            <span class={CHIPS[kindOf(problem)]}>{kindOf(problem)}</span>
            <div>
              <p>{visibleName(problem.message)}</p>
              <p class="soft">
                {(problem.help ?? '')
                  .split('`')
                  .map((part, place) => (place % 2 === 0 ? part : <code key={place}>{part}</code>))}
              </p>
            </div>
            {problem.alert !== undefined && <span class="end">{problem.alert}</span>}
          </li>
        ))}
      </ul>
    </Card>
  );
}
