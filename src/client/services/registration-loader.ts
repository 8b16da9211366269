/**
 * Loads the code that registers, checks and counts instances, and finds them in an outage, on first
 * use. The simulator provides the code itself, because no file can be loaded in virtual time.
 */
import type * as Registrations from './registration.ts';

let registrations: typeof Registrations | null = null;

export async function loadRegistrations(): Promise<typeof Registrations> {
  return (registrations ??= await import('./registration.ts'));
}

export function provideRegistrations(provided: typeof Registrations): void {
  registrations = provided;
}
