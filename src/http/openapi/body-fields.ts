/** Turns the fields of calls (api/fields.ts) into the fields and parsers of JSON bodies. */
import type { Field, Fields, ValuesOf } from '../../api/fields.ts';
import { nameInHttp } from '../../api/regular-calls.ts';
import { showDuration } from '../../base/duration-text.ts';
import {
  choiceField,
  durationField,
  flagField,
  idField,
  integerField,
  jsonField,
  numberChoiceField,
  parseFields,
  ratioField,
  required,
  textField,
} from '../request/body.ts';
import type { BodyParser, BodySpec, Field as BodyField } from '../request/body.ts';

/** Returns the fields of a body, under their names in HTTP. */
export function bodySpec(fields: Fields): BodySpec {
  return Object.fromEntries(
    Object.entries(fields).map(([name, field]) => {
      const parsed = bodyField(field);
      return [field.httpName ?? nameInHttp(name), field.required === true ? required(parsed) : parsed];
    }),
  );
}

/** Returns a parser whose result has the names of the call: `ttl: "15s"` becomes `ttlMs: 15000`. */
export function callParser<F extends Fields>(fields: F): BodyParser<ValuesOf<F>> {
  const spec = bodySpec(fields);
  const namesInCall = new Map(
    Object.entries(fields).map(([name, { httpName }]) => [httpName ?? nameInHttp(name), name]),
  );
  return (value) => {
    const body = parseFields(value, spec, '');
    const values: Record<string, unknown> = {};
    for (const name in body) values[namesInCall.get(name)!] = body[name];
    return values as ValuesOf<F>;
  };
}

function bodyField(field: Field<unknown>): BodyField<unknown> {
  const { description } = field;
  switch (field.type) {
    case 'id':
      return idField(description);
    case 'flag':
      return flagField(description);
    case 'text':
      return textField(description, field);
    case 'json':
      return jsonField(description, field.maxBytes);
    case 'choice':
      return choiceField(description, field.choices);
    case 'integer':
      return integerField(
        description,
        field.least,
        field.most,
        field.preset === undefined ? {} : { default: field.preset },
      );
    case 'integerChoice':
      return numberChoiceField(description, field.choices, field.preset);
    case 'ratio':
      return ratioField(description, 1, field.preset);
    case 'duration':
      if (field.preset === undefined) return durationField(description, field.least, field.most);
      return durationField(
        description,
        field.least,
        field.most,
        field.preset === 0 ? '0s' : showDuration(field.preset),
      );
  }
}
