/** The routes and answers in the call table are those that the HTTP API serves. */
import { expect, test } from 'vitest';

import { GROUP_CALLS, type CallSpec } from '../../src/api/call-table.ts';
import { answerOf, requestOf } from '../../src/client/transport/http-call.ts';
import { openApiOf } from '../../src/http/openapi/openapi.ts';
import { ROUTES } from '../../src/http/routes/routes.ts';

const { paths, components } = openApiOf(ROUTES, '1.0.0');

const REGULAR = Object.entries(GROUP_CALLS).flatMap(([group, calls]) =>
  Object.entries<CallSpec>(calls).flatMap(([method, { http, returns }]) =>
    http === undefined ? [] : [{ call: `${group}.${method}`, http, returns }],
  ),
);

test.each(REGULAR)('$call: $http exists, and its answer always has the fields of the table', ({ http, returns }) => {
  const [method = '', path = ''] = http.split(' ');
  const responses = paths[path]?.[method.toLowerCase()]?.responses;
  const content = (responses?.['200'] ?? responses?.['201'])?.content?.['application/json'];
  expect(content).toBeDefined();
  const name = (content as { schema: { $ref: string } }).schema.$ref.split('/').at(-1)!;
  const { required = [] } = components.schemas[name] as { required?: string[] };
  expect(required).toEqual(expect.arrayContaining(Object.keys(returns!)));
});

test('an object in place of a number is refused, and not taken for options', () => {
  expect(() => requestOf(GROUP_CALLS.counters.add, ['hits', { by: 5 }])).toThrow('delta has another type');
});

test('arguments of a call without a body are options of the query', () => {
  expect(requestOf(GROUP_CALLS.locks.breakHolder, ['a/b', { token: 7 }])).toEqual({
    method: 'DELETE',
    path: '/v1/locks/a%2Fb?token=7',
  });
});

test.each([
  ['name', { leader: null }],
  ['leader', { name: 'e', leader: 'me' }],
  ['lease', { name: 'e', leader: { owner: null } }],
  ['value', { name: 'e', value: 7 }],
  ['token', { name: 'e', token: '7' }],
])('an answer with a wrong field %s is refused', (field, json) => {
  expect(() => answerOf(GROUP_CALLS.elections.get.returns, json)).toThrow(new RegExp(`${field}"? is not`, 'u'));
});
