/** An error of a run: its message, with long fields folded. */
import type { JSX } from 'preact';

import type { RunError } from '../../src/kit/browser-tools.ts';
import { counted } from '../state/format.ts';
import { errorParts } from '../state/run-facts.ts';
import { showValue } from '../state/value.ts';
import { Name } from './basics.tsx';

export function ErrorText({ error }: { readonly error: RunError }): JSX.Element {
  return (
    <>
      {errorParts(error).map(({ line, fields }, at) => (
        <div key={at} class="error-text">
          {at > 0 && 'Cause: '}
          <Name text={line} />
          {fields !== null && (
            <details>
              <summary>{counted(Object.keys(fields).length, 'field')}</summary>
              <pre class="value" tabIndex={0}>
                {showValue(new TextEncoder().encode(JSON.stringify(fields)), 'json').text}
              </pre>
            </details>
          )}
        </div>
      ))}
    </>
  );
}
