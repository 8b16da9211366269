/**
 * Row of the route table. It defines everything about a call: method, path, options, documentation
 * and handler. The router, the OpenAPI document and the docs page are generated from it.
 */
import type { ErrorCode } from '../../errors.ts';
import type { RequestContext } from './request-context.ts';
import { ONCE_ANSWER_HEADERS, ONCE_ERRORS, ONCE_HEADERS } from './idempotency.ts';
import { TIMEOUT, type QuerySpec } from './query.ts';
import type { AnswerContent, BodyDoc, RouteRules } from './route-rules.ts';
import type { SchemaName } from '../openapi/schemas.ts';

export type Method = 'GET' | 'HEAD' | 'PUT' | 'POST' | 'DELETE';

export type Tag =
  | 'keys'
  | 'watches'
  | 'leases'
  | 'locks'
  | 'elections'
  | 'barriers'
  | 'counters'
  | 'services'
  | 'shards'
  | 'cluster'
  | 'dht'
  | 'operations';

export interface AnswerDoc {
  readonly description: string;
  readonly content?: readonly AnswerContent[];
  readonly headers?: Readonly<Record<string, string>>;
}

export interface Route extends RouteRules {
  readonly operationId: string;
  readonly method: Method;
  /** OpenAPI path template. */
  readonly path: string;
  readonly tag: Tag;
  readonly summary: string;
  readonly description: string;
  readonly query: QuerySpec;
  /** Request headers of this route, with descriptions. */
  readonly headers?: Readonly<Record<string, string>>;
  readonly answers: Readonly<Record<number, AnswerDoc>>;
  /** Error codes of this route, in addition to the common ones. */
  readonly errors: readonly ErrorCode[];
  /** A request whose path and query match this pattern has `isPriority`. */
  readonly priorityTarget?: RegExp;
  readonly handle: (context: RequestContext) => void;
}

export function isStream({ answers }: Route): boolean {
  return answers[200]?.content?.some(({ type }) => type === 'text/event-stream') === true;
}

// --- common parts of routes ----------------------------------------------------------------------

/** Query of a call whose only option is its time-out. */
export const TIMEOUT_QUERY = { timeout: TIMEOUT };

/** Common part of calls that change nothing. */
export const READS = { query: TIMEOUT_QUERY, errors: [], open: false, always: false, mutating: false } as const;

/** Common part of calls that may change something and support exactly-once execution. */
export const WRITES = {
  query: TIMEOUT_QUERY,
  headers: ONCE_HEADERS,
  errors: ONCE_ERRORS,
  open: false,
  always: false,
  mutating: true,
} as const;

/** Error codes of calls with a JSON body. */
export const JSON_BODY_ERRORS = [
  'ERR_REQUEST_TIMEOUT',
  'ERR_TOO_LARGE',
  'ERR_UNSUPPORTED_MEDIA_TYPE',
] as const satisfies readonly ErrorCode[];

export function jsonBody(schema: SchemaName, description: string): BodyDoc {
  return { type: 'application/json', schema, description };
}

export function jsonAnswer(schema: SchemaName, description: string): AnswerDoc {
  return { description, content: [{ type: 'application/json', schema }] };
}

/** Describes the answer of a call with `WRITES`. */
export function writtenAnswer(schema: SchemaName, description: string): AnswerDoc {
  return { ...jsonAnswer(schema, description), headers: ONCE_ANSWER_HEADERS };
}
