/** Tells the kit about requests for locks of any client, in the async context of their caller. */

let observer: ((lock: string) => void) | null = null;

export function observeLockRequests(given: (lock: string) => void): void {
  observer = given;
}

/** `lock`: its kind and name, for a message. */
export function announceLockRequest(lock: string): void {
  observer?.(lock);
}
