/** All models by name. */
import type { Model } from './model.ts';
import { appendList } from './models/append-list.ts';
import { counter } from './models/counter.ts';
import { kv } from './models/kv.ts';
import { lock } from './models/lock.ts';
import { register } from './models/register.ts';
import { revisions } from './models/revisions.ts';
import { set } from './models/set.ts';
import { txn } from './models/txn.ts';
import { watch } from './models/watch.ts';

/**
 * The built-in models, by name. Their operations are written here as `op` input → output:
 * - `kv`: for each key `get`, `put`, `cas` [old, new] → true or false, `delete` → true, false or
 *   null, and `append` of a string. An absent key is null.
 * - `register`: the same without `append`.
 * - `revisions`: `put` and `delete` → revision; `casRevision` {revision, value} → revision or
 *   false; `get` → {value, modRevision, revision}. It checks all keys together, and is stricter
 *   than `kv`. `init` is the revision before the history.
 * - `counter`: `add` n → sum or null; `read` → number.
 * - `set`: `add` and `remove` → true, false or null; `read` → array.
 * - `append-list`: `append` → length or null; `read` → array.
 * - `lock`: `acquire` → fencing token; `release` token → true or false; `query` → token or null;
 *   `write` token → true if accepted. Tokens must grow, and no stale token may be accepted after a
 *   newer one. The model knows no TTLs, so a lock that is lost too early passes.
 * - `txn`: `txn`, a list of `["append", key, element]` and `["r", key, list]`, must be strictly
 *   serializable.
 * - `watch`: `watch` connections with their batches, compared with `put`, `delete`, `casRevision`
 *   and `batch` with revisions. Events must be ordered, unique, complete and atomic by revision.
 *
 * The search is hard in the worst case. Keep to some hundred operations for each key, or to unique
 * values.
 */
export const MODELS = {
  kv,
  register,
  revisions,
  counter,
  set,
  'append-list': appendList,
  lock,
  txn,
  watch,
} as const satisfies Record<string, Model>;

/** Name of a built-in model. */
export type ModelName = keyof typeof MODELS;
