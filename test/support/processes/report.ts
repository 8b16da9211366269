/** Additional output of a test: the seed, and the logs of the nodes. */
export function report(text: string): void {
  process.stderr.write(`${text}\n`);
}
