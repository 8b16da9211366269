/**
 * Preloaded into a worker of the drill: gives each request the header `not-before`, with a time at
 * which its attempt had not begun yet. The bank can thus tell a late request from an early permit.
 *
 * The time is that of the last timer, and not that of the call, because a busy machine may stop the
 * process between the beginning of an attempt and its request.
 */
import { machineNow } from './machine-clock.ts';

let lastTimerAt = machineNow();
setInterval(() => (lastTimerAt = machineNow()), 5).unref();

const send = fetch;
globalThis.fetch = (url, init) => {
  const headers = new Headers(init?.headers ?? (url instanceof Request ? url.headers : {}));
  headers.set('not-before', String(lastTimerAt));
  return send(url, { ...init, headers });
};
