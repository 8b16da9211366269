/** The findings of `kvorum doctor` and the alerts, on the overview. */
import { useState } from 'preact/hooks';
import type { JSX } from 'preact';

import type { Finding } from '../../src/api/findings.ts';
import { KvorumError } from '../../src/errors.ts';
import { kindOf, problemsIn } from '../state/findings.ts';
import { visibleName } from '../state/text.ts';
import { Card } from './basics.tsx';
import { usePoll } from './use-poll.ts';

/** Pause between two reads, ms. */
const PAUSE_MS = 5000;

const CHIPS = { Failure: 'chip bad', Warning: 'chip warn', Advice: 'chip plain' } as const;

/** Returns the present problems, and reads them again while the component is shown. */
export function useProblems(): readonly Finding[] {
  const [problems, setProblems] = useState<readonly Finding[]>([]);
  usePoll<{ findings: Finding[] }>('/v1/findings', PAUSE_MS, (answer) => {
    // An agent has no findings. The next node may have them.
    setProblems(KvorumError.is(answer) ? [] : problemsIn(answer.findings));
    // The cluster counts what its policy refuses.
    return !KvorumError.is(answer, 'ERR_FORBIDDEN');
  });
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
