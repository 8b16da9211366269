/** Describes JSON schemas as tables of fields. */
import { compactTable, helpProse, linkTo, prose } from './markdown.ts';

/** The keywords that the OpenAPI document uses. */
export interface Schema {
  readonly $ref?: string;
  readonly type?: string;
  readonly description?: string;
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly minimum?: number;
  readonly maximum?: number;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly patternProperties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
  readonly items?: Schema;
  readonly anyOf?: readonly Schema[];
  readonly allOf?: readonly Schema[];
}

/** A longer list of values, such as that of the error codes, has a page of its own. */
const MAX_VALUES = 12;

export function nameOf({ $ref }: Schema): string | undefined {
  return $ref?.split('/').at(-1);
}

/** Returns a table, or one for each form of a union. `?` marks an optional field. */
export function schemaBlocks(schema: Schema): string[] {
  const forms = schema.anyOf ?? [schema];
  const named = forms.filter((form) => nameOf(form) !== undefined).map(typeOf);
  return [
    forms.length > 1 ? prose(`It is ${[...named, 'an object with the fields of one table below'].join(', or ')}.`) : '',
    ...forms.map((form) => compactTable(['field', 'type', 'meaning'], fieldRows(form, ''))),
  ];
}

export function typeOf(schema: Schema): string {
  const { type = 'any JSON', anyOf, allOf, items, minimum, maximum = Infinity } = schema;
  const name = nameOf(schema);
  const values = schema.const === undefined ? schema.enum : [schema.const];
  if (name !== undefined) return linkTo(name);
  if (values !== undefined && values.length <= MAX_VALUES)
    return values.map((each) => `\`${String(each)}\``).join(', ');
  if (anyOf !== undefined) return [...new Set(anyOf.map(typeOf))].join(' or ');
  if (allOf !== undefined) return `${allOf.filter(nameOf).map(typeOf).join(' and ')} with further fields`;
  if (items !== undefined) return `array of ${typeOf(items)}`;
  return minimum !== undefined && maximum < Number.MAX_SAFE_INTEGER ? `${type} (${minimum} to ${maximum})` : type;
}

/** Returns the rows of all fields below `path`, such as `members[].name`. */
function fieldRows(schema: Schema, path: string): string[][] {
  const { properties = {}, patternProperties = {}, required = [], items, anyOf = [], allOf = [] } = schema;
  const field = (name: string, value: Schema, isOptional: boolean): string[][] => {
    const below = path === '' ? name : `${path}.${name}`;
    const row = [`\`${below}${isOptional ? '?' : ''}\``, typeOf(value), helpProse(meaningOf(value))];
    return [row, ...fieldRows(value, below)];
  };
  const rows = [
    ...Object.entries(properties).flatMap(([name, value]) => field(name, value, !required.includes(name))),
    ...Object.values(patternProperties).flatMap((value) => field('*', value, false)),
    ...(items === undefined ? [] : fieldRows(items, `${path}[]`)),
    ...[...anyOf, ...allOf].flatMap((part) => fieldRows(part, path)),
  ];
  // The forms of a union may share fields.
  return [...new Map(rows.map((row) => [row.join(), row])).values()];
}

/** A nullable field has its description on its other form, and some arrays on their items. */
function meaningOf({ description, anyOf = [], items }: Schema): string {
  return description ?? [...anyOf, ...(items === undefined ? [] : [items])].map(meaningOf).find(Boolean) ?? '';
}
