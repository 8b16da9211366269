/** Warnings about errors that no call of the user reports. */

/** Emits a process warning, which Node.js, Deno and Bun print. Does nothing in other runtimes. */
export function warn(text: string): void {
  const { process } = globalThis as { readonly process?: { emitWarning?(text: string, type: string): void } };
  process?.emitWarning?.(text, 'KvorumWarning');
}
