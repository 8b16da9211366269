/** Asks a person before a command does something that cannot be undone. */
import { DeclinedError, UsageError } from '../exit.ts';

/**
 * Throws a DeclinedError unless the user types one of the `accepted` words, also after Ctrl-C or
 * Ctrl-D. Without a terminal, throws a UsageError that names `--yes`.
 */
export async function confirm(question: string, ...accepted: readonly string[]): Promise<void> {
  if (!process.stdin.isTTY) throw new UsageError('nothing was changed: without a terminal, confirm with --yes');
  const { createInterface } = await import('node:readline');
  using terminal = createInterface({ input: process.stdin, output: process.stderr });
  const answer = await new Promise<string>((resolve) => {
    terminal.once('close', () => resolve(''));
    terminal.question(question, resolve);
  });
  if (accepted.some((word) => word.toLowerCase() === answer.trim().toLowerCase())) return;
  throw new DeclinedError(`nothing was changed, because the answer is not "${accepted[0]}"`);
}
