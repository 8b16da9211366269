/**
 * Loads the code that acquires and holds locks and leases, on first use. The simulator provides the
 * code itself, because no file can be loaded in virtual time.
 */
import type * as LockRuntime from './lock-runtime.ts';

let runtime: typeof LockRuntime | null = null;

/** Calls `use` at once if the code is loaded. */
export async function withLockRuntime<T>(use: (loaded: typeof LockRuntime) => Promise<T>): Promise<T> {
  return use((runtime ??= await import('./lock-runtime.ts')));
}

export function provideLockRuntime(provided: typeof LockRuntime): void {
  runtime = provided;
}
