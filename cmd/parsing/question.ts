/** Asks a person before a command does something that cannot be undone. */
import { UsageError } from '../exit.ts';

/**
 * Returns the typed line; empty after Ctrl-C or Ctrl-D. Without a terminal, throws a UsageError
 * that names `--yes`.
 */
export async function ask(question: string): Promise<string> {
  if (!process.stdin.isTTY) throw new UsageError('nothing was changed: without a terminal, confirm with --yes');
  const { createInterface } = await import('node:readline');
  using terminal = createInterface({ input: process.stdin, output: process.stderr });
  return await new Promise<string>((resolve) => {
    terminal.once('close', () => resolve(''));
    terminal.question(question, (answer) => resolve(answer.trim()));
  });
}
