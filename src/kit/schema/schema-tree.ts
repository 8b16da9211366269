/** Structure of a JSON Schema: which keywords contain further schemas, and which do not matter. */

/** JSON Schema as an object, for example `{ type: 'object', required: ['order'] }`. */
export interface JsonSchema {
  readonly [keyword: string]: unknown;
}

/** Keywords that do not change which data is valid. */
const ANNOTATIONS = new Set([
  '$schema',
  '$id',
  '$comment',
  'title',
  'description',
  'examples',
  'default',
  'deprecated',
]);
/** Keywords whose value is a schema. Up to draft 7, `items` may also be a list. */
const SINGLE = new Set([
  'items',
  'additionalItems',
  'unevaluatedItems',
  'contains',
  'not',
  'if',
  'then',
  'else',
  'additionalProperties',
  'unevaluatedProperties',
  'propertyNames',
  'contentSchema',
]);
/** Keywords whose value is a list of schemas. */
const LISTED = new Set(['items', 'prefixItems', 'allOf', 'anyOf', 'oneOf']);
/** Keywords whose values are schemas by name. */
const NAMED = new Set(['properties', 'patternProperties', 'dependentSchemas', 'dependencies', '$defs', 'definitions']);

export function isSchema(value: unknown): value is JsonSchema {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/**
 * Returns a schema without its annotations, and with each direct subschema replaced by the result
 * of `map`. `place` is the path of the subschema, for example `properties/order`. Values that are
 * no objects stay as they are.
 */
export function mapSubschemas(schema: JsonSchema, map: (subschema: JsonSchema, place: string) => unknown): JsonSchema {
  const mapOne = (value: unknown, place: string): unknown => (isSchema(value) ? map(value, place) : value);
  const mapValue = (keyword: string, value: unknown): unknown => {
    if (LISTED.has(keyword) && Array.isArray(value)) return value.map((item, i) => mapOne(item, `${keyword}/${i}`));
    if (SINGLE.has(keyword)) return mapOne(value, keyword);
    if (!NAMED.has(keyword) || !isSchema(value)) return value;
    return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, mapOne(item, `${keyword}/${name}`)]));
  };
  const entries = Object.entries(schema).filter(([keyword]) => !ANNOTATIONS.has(keyword));
  return Object.fromEntries(entries.map(([keyword, value]) => [keyword, mapValue(keyword, value)]));
}
