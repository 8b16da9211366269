/**
 * Guards of changes. The page opens as read-only. The user allows changes in a tab for 15 minutes,
 * and the server still decides what the token permits.
 */
import { computed, signal } from '@preact/signals';

import type { HttpRequest } from '../../src/client/transport/http-link.ts';
import { KvorumError } from '../../src/errors.ts';
import { changes, cluster, connection, needsToken } from './live.ts';
import type { Answer } from '../net/connection.ts';
import { isReadOnly } from '../state/access.ts';
import type { Caller } from '../state/access.ts';

/** Time for which changes are allowed, ms. */
const ALLOWED_MS = 15 * 60_000;
/** Time for which a change can be undone, ms. */
const UNDO_MS = 10_000;

/** Minutes for which changes are still allowed; null: read-only. */
export const minutesLeft = signal<number | null>(null);
/** The access policy permits no change to the caller. */
export const isReadToken = signal(false);

export interface Notice {
  readonly text: string;
  readonly undo: (() => Promise<void>) | null;
}

/** The last change, and how to undo it. */
export const notice = signal<Notice | null>(null);

let until = 0;
let ticking: ReturnType<typeof setInterval> | undefined;
let hiding: ReturnType<typeof setTimeout> | undefined;

/** A member accepts the caller. */
const isAccepted = computed(() => cluster.value !== null && !needsToken.value);

/** Reads the permissions of each new caller. */
export function followAccess(): void {
  isAccepted.subscribe((isNow) => {
    if (isNow) void readAccess();
  });
}

async function readAccess(): Promise<void> {
  const { name, members = [] } = cluster.value ?? {};
  // An agent does not know the policy. Its refusals still name the missing permission.
  if (members.some((member) => member.name === name && member.role === 'agent')) return;
  try {
    const { data } = await connection.call<Caller>({ method: 'GET', path: '/v1/access/me' });
    isReadToken.value = isReadOnly(data);
  } catch (error) {
    // Without an answer, the cluster still refuses what the policy does not permit.
    if (!KvorumError.is(error)) throw error;
  }
  if (isReadToken.value) forbidChanges();
}

export function allowChanges(): void {
  if (isReadToken.value) return;
  until = Date.now() + ALLOWED_MS;
  clearInterval(ticking);
  ticking = setInterval(tick, 1000);
  tick();
}

export function forbidChanges(): void {
  clearInterval(ticking);
  minutesLeft.value = null;
}

function tick(): void {
  const left = Math.ceil((until - Date.now()) / 60_000);
  if (left <= 0) forbidChanges();
  else minutesLeft.value = left;
}

/**
 * Sends a change. Its idempotency key makes a repetition harmless.
 *
 * Throws ERR_FORBIDDEN if the page is read-only. An editor or a dialog may be open for longer than
 * changes are allowed, and a hidden tab may not have noticed the end of that time.
 */
export async function change<T>(request: HttpRequest): Promise<Answer<T>> {
  if (minutesLeft.value !== null) tick();
  if (minutesLeft.value === null) {
    throw new KvorumError('ERR_FORBIDDEN', 'This page is read-only. Allow changes, then try again.');
  }
  try {
    const answer = await connection.call<T>(request, { timeoutMs: 10_000 });
    changes.value++;
    return answer;
  } catch (error) {
    // The policy may have changed, or permit other changes than this.
    if (KvorumError.is(error, 'ERR_FORBIDDEN')) void readAccess();
    throw error;
  }
}

/** Reports a change, with a way back for 10 s. */
export function announce(text: string, undo: (() => Promise<void>) | null = null): void {
  clearTimeout(hiding);
  notice.value = { text, undo };
  hiding = setTimeout(() => {
    notice.value = null;
  }, UNDO_MS);
}

export function hideNotice(): void {
  clearTimeout(hiding);
  notice.value = null;
}
