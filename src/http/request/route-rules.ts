/**
 * Rules of a route for HTTP, caches and browsers. These rules hold for every route:
 * - HEAD: every route with GET answers it, with the headers of GET.
 * - Expect: 100-continue: the node continues if it is going to read the body, else it refuses at
 *   once.
 * - Caches: nothing is stored, unless `cache` says otherwise. Errors are never stored.
 * - Browsers: pages of other origins are refused (browser-guard.ts), unless `linkable` is set.
 */
import type { Limits } from '../../api/kvorum-node.ts';
import type { SchemaName } from '../openapi/schemas.ts';

export interface Content {
  readonly type: string;
  /** Absent: bytes or plain text. */
  readonly schema?: SchemaName;
}

export interface AnswerContent extends Content {
  /** Content of the answer, if the route sends this media type only when `Accept` names it. */
  readonly onRequest?: string;
}

export interface BodyDoc extends Content {
  readonly description: string;
  /** Largest size in bytes, if the body may be larger than `MAX_JSON_BYTES`, or must be smaller. */
  readonly maxBytes?: (limits: Limits) => number;
}

export interface RouteRules {
  readonly operationId?: string;
  readonly body?: BodyDoc;
  /** Answered without the bearer token. */
  readonly open: boolean;
  /**
   * Answered even under overload and while closing: probes, metrics and the web console, which
   * report both.
   */
  readonly always: boolean;
  /** Frees something or keeps it alive: no other load and no limit of its caller delays it. */
  readonly isPriority?: boolean;
  /** Takes no slot of a caller with a token. */
  readonly isLogin?: boolean;
  /** May change something: an internal error leaves its outcome unknown. */
  readonly mutating: boolean;
  /**
   * `revalidate`: a cache may keep the answer, but asks with its ETag before each use. Default:
   * nothing is stored. `immutable`: the answer never changes.
   */
  readonly cache?: 'revalidate' | 'immutable';
  /**
   * A page for people without data of the cluster: links on pages of other origins may lead
   * to it.
   */
  readonly linkable?: boolean;
}
