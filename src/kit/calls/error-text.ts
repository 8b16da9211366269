/** Makes the line by which an operator recognizes an error. Also runs in a browser. */

interface CausedError {
  readonly message: string;
  readonly cause?: CausedError;
}

/**
 * Returns the message of an error with that of its innermost cause. For example, `fetch` only says
 * "fetch failed", and its cause says "connect ECONNREFUSED".
 */
export function withInnermostCause(error: CausedError): string {
  const { message } = error;
  const cause = innermost(error).message;
  if (message.includes(cause)) return message;
  return message === '' ? cause : `${message}: ${cause}`;
}

function innermost(error: CausedError): CausedError {
  return error.cause === undefined ? error : innermost(error.cause);
}
