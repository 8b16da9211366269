/** Reads standard input. */
import { UsageError } from '../exit.ts';

/** Reads all bytes. On a terminal, the user is asked to type `what`. */
export async function readStandardInput(what: string, maxBytes: number): Promise<Uint8Array> {
  if (process.stdin.isTTY) console.error(`kvorum: type ${what}, then Ctrl-D (Ctrl-C gives up)`);
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of process.stdin as AsyncIterable<Buffer>) {
    size += chunk.length;
    if (size > maxBytes) throw new UsageError(`standard input is larger than ${maxBytes} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}
