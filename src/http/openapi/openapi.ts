/** Builds the OpenAPI 3.1 document from the route table. */
import { MAX_NAME_BYTES, MAX_SPACE_BYTES } from '../../api/limits.ts';
import { ERRORS, type ErrorCode } from '../../errors.ts';
import { PROBLEM_TYPE } from '../problem.ts';
import type { Content } from '../request/route-rules.ts';
import type { AnswerDoc, Route } from '../request/route.ts';
import { forGenerators } from './generator-rules.ts';
import { SCHEMAS } from './schemas.ts';

interface Response {
  description: string;
  headers?: Record<string, object>;
  content?: Record<string, object>;
}

export interface Parameter {
  name: string;
  in: 'path' | 'query' | 'header';
  required: boolean;
  description: string;
  schema: object;
}

export interface OpenApiOperation {
  operationId: string;
  tags: string[];
  summary: string;
  description: string;
  parameters: Parameter[];
  requestBody?: { description: string; required: boolean; content: Record<string, object> };
  responses: Record<string, Response>;
  security: Record<string, string[]>[];
}

export interface OpenApiDocument {
  openapi: '3.1.1';
  info: { title: string; version: string; description: string };
  servers: { url: string }[];
  tags: { name: string; description: string }[];
  paths: Record<string, Record<string, OpenApiOperation>>;
  components: { schemas: Record<string, object>; securitySchemes: Record<string, object> };
}

/** Error codes of every route. Routes that depend on the cluster have more. */
const COMMON_ERRORS: readonly ErrorCode[] = [
  'ERR_INVALID_ARGUMENT',
  'ERR_FORBIDDEN',
  'ERR_METHOD_NOT_ALLOWED',
  'ERR_INTERNAL',
];
const SHED_ERRORS: readonly ErrorCode[] = ['ERR_OVERLOADED', 'ERR_CLOSED'];
const CLUSTER_ERRORS: readonly ErrorCode[] = ['ERR_NO_LEADER', 'ERR_UNAVAILABLE', 'ERR_TIMEOUT'];

const ANSWER_HEADERS: Readonly<Record<string, string>> = {
  'X-Group': 'Raft group that answered',
  'X-Revision': 'Revision of the store that the answer reflects',
  'X-Raft-Term': 'Raft term',
  'X-Served-By': 'Name of the node that answered',
  'X-Request-Id': 'Echo of the request, or a new one',
};

const REQUEST_HEADERS: Readonly<Record<string, string>> = {
  'X-Request-Id': 'Echoed when it is 1 to 128 printable ASCII characters without spaces',
};

/** Returns the error codes of a route in the document. */
export function errorsOf(route: Route): ErrorCode[] {
  const codes = [...COMMON_ERRORS, ...route.errors];
  if (!route.open) codes.push('ERR_UNAUTHENTICATED');
  if (!route.open && !route.always) codes.push('ERR_RATE_LIMITED');
  if (!route.always) codes.push(...SHED_ERRORS);
  if (route.path.startsWith('/v1/')) codes.push(...(route.operationId === 'getCluster' ? [] : CLUSTER_ERRORS));
  return [...new Set(codes)];
}

export function openApiOf(routes: readonly Route[], version: string): OpenApiDocument {
  const paths: OpenApiDocument['paths'] = {};
  for (const route of routes) {
    (paths[route.path] ??= {})[route.method.toLowerCase()] = operationOf(route);
  }
  return forGenerators({
    openapi: '3.1.1',
    info: {
      title: 'Kvorum',
      version,
      description:
        'A replicated key-value store on Raft. Every node answers all requests; followers forward them to the leader. ' +
        'HEAD is answered wherever GET is. Errors are RFC 9457 problem details with a stable code.',
    },
    servers: [{ url: '/' }],
    tags: [
      { name: 'keys', description: 'Keys and values are bytes, ordered as unsigned bytes.' },
      { name: 'watches', description: 'Changes as server-sent events, from any revision that is still kept.' },
      {
        name: 'leases',
        description: 'A lease expires unless it is renewed. Then its keys are deleted and its locks are released.',
      },
      { name: 'locks', description: 'Locks, read/write locks and semaphores, with fencing tokens.' },
      { name: 'elections', description: 'Leader election, with a value that the leader publishes.' },
      { name: 'barriers', description: 'Processes wait for each other until all have arrived.' },
      { name: 'counters', description: 'Replicated counters.' },
      { name: 'services', description: 'Registry of services: instances, their addresses and their health.' },
      {
        name: 'shards',
        description: 'Instances of a service share the work. Each shard has exactly one owner, with a fencing token.',
      },
      { name: 'cluster', description: 'Members and leadership.' },
      {
        name: 'dht',
        description:
          'Distributed hash table. It needs neither a leader nor a quorum, so its results are hints. ' +
          'After timeout, a search answers with its results so far. If it has found nothing, the problem reports it as `search`.',
      },
      {
        name: 'operations',
        description:
          'Access policy, backups, probes, metrics and documents. The calls of the policy and of snapshots need the role ' +
          '`admin`, except for `/v1/access/me`. An agent answers 404 to them, and to the checks of health and files.',
      },
    ],
    paths,
    components: {
      schemas: { ...SCHEMAS },
      securitySchemes: { bearer: { type: 'http', scheme: 'bearer', description: 'Needed if the node has a token' } },
    },
  });
}

function operationOf(route: Route): OpenApiOperation {
  const operation: OpenApiOperation = {
    operationId: route.operationId,
    tags: [route.tag],
    summary: route.summary,
    description: route.description,
    parameters: [
      ...pathParameters(route),
      ...queryParameters(route),
      ...nameEncoding(route),
      ...headerParameters(route),
    ],
    responses: { ...answers(route), ...problems(route) },
    security: route.open ? [] : [{}, { bearer: [] }],
  };
  if (route.body !== undefined) {
    const { description, ...content } = route.body;
    // Some generators leave out a call whose only media type is a wildcard.
    const types = content.type === '*/*' ? [{ type: 'application/octet-stream' }, content] : [content];
    operation.requestBody = { description, required: content.schema !== undefined, content: contentOf(types) };
  }
  return operation;
}

const PATH_PARAMETERS: Readonly<Record<string, Omit<Parameter, 'name' | 'in' | 'required'>>> = {
  key: {
    description:
      'Percent-encoded UTF-8; slashes may stand as they are. Keys that are not UTF-8, begin with "/", or have "//" or ' +
      '"." and ".." segments: base64url, with keyEncoding=base64url.',
    schema: { type: 'string', minLength: 1 },
  },
  check: { description: 'Name of a check of etcd.', schema: { type: 'string', minLength: 1 } },
  name: {
    description: 'One segment of percent-encoded UTF-8, at most 512 bytes when decoded; "/" is %2F. Not "." or "..".',
    schema: { type: 'string', minLength: 1, maxLength: MAX_NAME_BYTES },
  },
  instance: {
    description: 'Id of an instance, written as a name is',
    schema: { type: 'string', minLength: 1, maxLength: MAX_NAME_BYTES },
  },
  space: {
    description: `Name of a shard space, written as other names are, at most ${MAX_SPACE_BYTES} bytes`,
    schema: { type: 'string', minLength: 1, maxLength: MAX_SPACE_BYTES },
  },
  file: { description: 'Name of the file', schema: { type: 'string' } },
  id: { description: 'Id of a lease', schema: { type: 'string', pattern: '^[0-9]{1,20}$' } },
  // With a tag: takes precedence over the general description.
  'shards instance': {
    description: 'Name of an instance, written as other names are',
    schema: { type: 'string', minLength: 1, maxLength: MAX_NAME_BYTES },
  },
  'dht key': {
    description: 'Key in the DHT, written as a name is',
    schema: { type: 'string', minLength: 1, maxLength: MAX_NAME_BYTES },
  },
  'dht id': { description: 'Id of a node', schema: { type: 'string', pattern: '^[0-9]{1,20}$' } },
  'operations id': { description: 'Id of an access token', schema: { type: 'string', minLength: 1 } },
  'cluster id': {
    description: 'Id or name of a member',
    schema: { type: 'string', minLength: 1, maxLength: MAX_NAME_BYTES },
  },
};

function pathParameters(route: Route): Parameter[] {
  return [...route.path.matchAll(/\{(\w+)\}/gu)].map(([, name]) => ({
    name: name!,
    in: 'path',
    required: true,
    ...(PATH_PARAMETERS[`${route.tag} ${name!}`] ?? PATH_PARAMETERS[name!]!),
  }));
}

function queryParameters(route: Route): Parameter[] {
  return Object.entries(route.query).map(([name, { description, schema }]) => ({
    name,
    in: 'query',
    required: false,
    description,
    schema,
  }));
}

/** Describes the option that app.ts takes from the target of a route with a name. */
function nameEncoding({ path }: Route): Parameter[] {
  if (!/\{(?:name|space)\}|^\/v1\/dht\/.*\{key\}/u.test(path)) return [];
  const description = 'tilde: names in the path have `~1` for `/` and `~0` for `~`. For proxies that decode %2F';
  return [
    { name: 'nameEncoding', in: 'query', required: false, description, schema: { type: 'string', enum: ['tilde'] } },
  ];
}

function headerParameters(route: Route): Parameter[] {
  // OpenAPI tells generators to ignore a parameter named Accept: they use the media types of the
  // answer. The parameter remains for readers, and because releases have it.
  const choices = Object.values(route.answers).flatMap(choicesOf);
  const accept = choices.length === 0 ? {} : { Accept: choices.join('; ') };
  return Object.entries({ ...accept, ...route.headers, ...REQUEST_HEADERS }).map(([name, description]) => ({
    name,
    in: 'header',
    required: false,
    description,
    schema: { type: 'string' },
  }));
}

function answers(route: Route): Record<string, Response> {
  return Object.fromEntries(Object.entries(route.answers).map(([status, doc]) => [status, responseOf(doc)] as const));
}

/** Describes the media types of an answer that a request selects with `Accept`. */
function choicesOf({ content = [] }: AnswerDoc): string[] {
  return content.flatMap(({ type, onRequest }) => (onRequest === undefined ? [] : [`${type} asks for ${onRequest}`]));
}

function responseOf(answer: AnswerDoc): Response {
  const { content, headers } = answer;
  const description = [answer.description, ...choicesOf(answer).map((choice) => `Accept: ${choice}`)].join('. ');
  const response: Response = { description, headers: headerDocs({ ...headers, ...ANSWER_HEADERS }) };
  if (content !== undefined) response.content = contentOf(content);
  return response;
}

/** Returns one response per status, with all its error codes. */
function problems(route: Route): Record<string, Response> {
  const byStatus = new Map<number, ErrorCode[]>();
  for (const code of errorsOf(route)) {
    const { status } = ERRORS[code];
    byStatus.set(status, [...(byStatus.get(status) ?? []), code]);
  }
  const responses: Record<string, Response> = {};
  for (const [status, codes] of byStatus) {
    // Probes define their own answer with status 503.
    if (status in route.answers) continue;
    responses[status] = {
      description: codes.map((code) => `\`${code}\`: ${ERRORS[code].title}`).join(' · '),
      headers: headerDocs(ANSWER_HEADERS),
      content: { [PROBLEM_TYPE]: { schema: { $ref: '#/components/schemas/Problem' } } },
    };
  }
  return responses;
}

function headerDocs(headers: Readonly<Record<string, string>>): Record<string, object> {
  return Object.fromEntries(
    Object.entries(headers).map(([name, description]) => [name, { description, schema: { type: 'string' } }] as const),
  );
}

function contentOf(content: readonly Content[]): Record<string, object> {
  return Object.fromEntries(
    content.map(({ type, schema }) => {
      const raw = { type: 'string', ...(!type.startsWith('text/') && { format: 'binary' }) };
      return [type, { schema: schema === undefined ? raw : { $ref: `#/components/schemas/${schema}` } }] as const;
    }),
  );
}
