/** Tells the kit about requests for locks of any client, in the async context of their caller. */
import { sharedState } from '../shared-state.ts';

/** One observer for each copy of the kit. */
const observers = sharedState('lockObservers', () => new Set<(lock: string) => void>());

export function observeLockRequests(observer: (lock: string) => void): void {
  observers.add(observer);
}

/** `lock`: its kind and name, for a message. */
export function announceLockRequest(lock: string): void {
  for (const observer of observers) observer(lock);
}
