/** Message about the last change, with a way to undo it. */
import type { JSX } from 'preact';

import { announce, hideNotice, notice } from '../tab/changes.ts';
import { visibleName } from '../state/text.ts';
import { problemOf } from './change-button.tsx';

export function NoticeBar(): JSX.Element {
  const shown = notice.value;
  const undo = async (run: () => Promise<void>): Promise<void> => {
    hideNotice();
    const problem = await problemOf(run);
    if (problem !== null) announce(problem);
  };
  return (
    <div class="notice" role="status">
      {shown !== null && (
        <p>
          {visibleName(shown.text)}
          {shown.undo !== null && (
            <button type="button" onClick={() => void undo(shown.undo!)}>
              Undo
            </button>
          )}
        </p>
      )}
    </div>
  );
}
