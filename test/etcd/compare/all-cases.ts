/** The cases of the comparison, in the order in which they run. */
import { AUTH_CASES } from './cases/auth-cases.ts';
import { KV_CASES } from './cases/kv-cases.ts';
import { LEASE_CASES } from './cases/lease-cases.ts';
import { LOCK_CASES } from './cases/lock-cases.ts';
import { MACHINE_CASES } from './cases/machine-cases.ts';
import { SERVER_CASES } from './cases/server-cases.ts';
import { TXN_CASES } from './cases/txn-cases.ts';
import { WATCH_CASES } from './cases/watch-cases.ts';
import type { Case } from './side.ts';

export const CASES: readonly Case[] = [
  // The first case needs new clusters.
  ...KV_CASES,
  ...TXN_CASES,
  ...WATCH_CASES,
  ...LEASE_CASES,
  ...LOCK_CASES,
  ...MACHINE_CASES,
  ...SERVER_CASES,
  ...AUTH_CASES,
];
