/** Fields of a batch, and the JSON schema of its answer. */
import { Type } from 'typebox';

import { BATCHED_HEADER_VALUE, BATCHED_HEADERS, MAX_BATCH_CALLS, MAX_BATCHED_BYTES } from '../../api/batch.ts';
import {
  choiceField,
  invalidField,
  join,
  listField,
  objectOf,
  required,
  textField,
  type Field,
} from '../request/body.ts';
import { count } from './schema-fields.ts';

const headers: Field<Readonly<Record<string, string>>> = {
  schema: Type.Object({}, { additionalProperties: Type.String(), description: `Any of ${BATCHED_HEADERS.join(', ')}` }),
  required: false,
  parse(value, path) {
    const given = objectOf(value, path);
    for (const name in given) {
      const text = given[name];
      if (!BATCHED_HEADERS.includes(name)) throw invalidField(path, `may have only ${BATCHED_HEADERS.join(', ')}`);
      if (typeof text !== 'string' || !BATCHED_HEADER_VALUE.test(text)) {
        throw invalidField(join(path, name), 'must be up to 256 printable ASCII characters, without outer spaces');
      }
    }
    return given as Readonly<Record<string, string>>;
  },
};

const CALL = {
  method: required(choiceField('Method of the call', ['GET', 'PUT', 'POST', 'DELETE'])),
  path: required(textField('Path and query, percent-encoded', { maxBytes: MAX_BATCHED_BYTES })),
  headers,
  body: textField('Body of the call', { maxBytes: MAX_BATCHED_BYTES }),
  encoding: choiceField('Encoding of body. Default: utf8', ['utf8', 'base64']),
};

export const BATCH = { calls: required(listField('The calls', CALL, MAX_BATCH_CALLS)) };

export const BatchAnswer = Type.Object({
  answers: Type.Array(
    Type.Object({
      status: count('Status of the call. 202: repeat the call in a request of its own'),
      body: Type.String({ description: 'JSON text of its answer or problem; empty for 202 and 304' }),
      retryAfter: Type.Optional(count('Seconds, as in Retry-After')),
    }),
    { description: 'In the order of the calls' },
  ),
});
