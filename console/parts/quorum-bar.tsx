/** Bar of the voters: those that make the quorum, spare ones, and unreachable ones. */
import type { JSX } from 'preact';

import { quorumText, toleranceOf } from '../state/cluster-status.ts';
import type { Quorum } from '../state/cluster-status.ts';

interface Props {
  readonly quorum: Quorum;
  /** Before the text of the quorum, for example `Quorum after`. */
  readonly title?: string;
}

export function QuorumBar({ quorum, title = 'Quorum' }: Props): JSX.Element {
  const { voters, reachable, needed } = quorum;
  const isLost = reachable < needed;
  const kindOf = (at: number): string =>
    at >= reachable ? 'unreachable' : isLost ? 'lost' : at < needed ? '' : 'spare';
  return (
    <div class="quorum" role="img" aria-label={quorumText(quorum)}>
      <div class="voters">
        {Array.from({ length: voters }, (_, at) => (
          <i key={at} class={kindOf(at)} />
        ))}
      </div>
      <div class="quorum-text">
        <span>
          {title}: needs {needed} of {voters} {voters === 1 ? 'voter' : 'voters'}
        </span>
        <span class={isLost ? 'bad' : ''}>{toleranceOf(quorum)}</span>
      </div>
    </div>
  );
}
