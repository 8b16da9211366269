/** Decides whether a version of Node.js is refused. */

/** The parts of `process` that name the runtime. */
export interface Runtime {
  /** Bundlers for browsers may provide a `process` without versions. */
  readonly versions?: { readonly node?: string; readonly bun?: string; readonly deno?: string };
  readonly execPath?: string;
}

/** Returns the message for a Node.js that is too old, and null for any other runtime. */
export function oldNodeMessage({ versions, execPath }: Runtime = {}): string | null {
  // Bun and Deno name a version of Node.js that they resemble.
  if (versions?.node === undefined || versions.bun !== undefined || versions.deno !== undefined) return null;
  const [major = 0, minor = 0] = versions.node.split('.').map(Number);
  // Kvorum requires 26, but does not stop a program on a version that can run it (ADR 0096).
  if (major > 22 || (major === 22 && minor >= 18)) return null;
  return `Node 26 or newer is needed; this is v${versions.node} (${execPath})`;
}
