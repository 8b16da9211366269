/** Asks for the access token. It is checked before it is kept. */
import { useEffect, useRef, useState } from 'preact/hooks';
import type { JSX } from 'preact';

import { KvorumError } from '../../src/errors.ts';
import { connection, missingPermission, needsToken } from '../tab/live.ts';
import { forgetToken, keepToken } from '../tab/token.ts';

export function TokenForm(): JSX.Element {
  const field = useRef<HTMLInputElement>(null);
  const [problem, setProblem] = useState<string | null>(missingPermission.value);
  useEffect(() => field.current?.focus(), []);
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    const fields = new FormData(event.currentTarget as HTMLFormElement);
    const token = (field.current?.value ?? '').trim();
    // A header takes only such characters, and a token has no others.
    if (!/^[\x21-\x7e]+$/u.test(token)) {
      setProblem('Token rejected');
      return;
    }
    connection.setToken(token);
    try {
      await connection.call({ method: 'GET', path: '/v1/cluster' });
      keepToken(token, fields.get('keep') !== null);
      missingPermission.value = null;
      needsToken.value = false;
    } catch (error) {
      if (!KvorumError.is(error)) throw error;
      if (error.code === 'ERR_UNAUTHENTICATED') forgetToken();
      setProblem(error.code === 'ERR_UNAUTHENTICATED' ? 'Token rejected' : error.message);
      field.current?.select();
    }
  };
  return (
    <form class="token card" onSubmit={(event) => void submit(event)}>
      <h1>
        <label for="token">Access token</label>
      </h1>
      <input
        ref={field}
        id="token"
        name="token"
        type="password"
        autocomplete="current-password"
        required
        aria-invalid={problem !== null}
        aria-describedby="token-problem"
        onInput={() => setProblem(null)}
      />
      <p id="token-problem" class="problem" role="alert">
        {problem}
      </p>
      <label class="check">
        <input type="checkbox" name="keep" /> Remember on this device
      </label>
      <button type="submit" class="button main">
        Continue
      </button>
    </form>
  );
}
