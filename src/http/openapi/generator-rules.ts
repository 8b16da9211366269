/**
 * Adapts the schemas of the OpenAPI document to the generators of clients.
 *
 * - A number has a format. Without one, Go, Java and C# get 32 bits, and a fencing token has 14
 *   digits.
 * - An enumeration has a type. Without one, some generators make it any value.
 * - No schema has a `default`: its description names it. Generators make such a field required, or
 *   send its default, and the node refuses some fields together, such as `ttl` and `lease`.
 */

type Node = Record<string, unknown>;

const MAX_INT32 = 2 ** 31 - 1;

/** Returns a copy of the document that follows these rules. */
export function forGenerators<T>(document: T): T {
  return JSON.parse(JSON.stringify(document), (name, value: unknown) => {
    // The members of `properties` are fields, which may have the names of keywords.
    if (typeof value === 'object' && value !== null && name !== 'properties') adapt(value as Node, name);
    return value;
  }) as T;
}

/** `name`: the member under which `node` stands. Its own members are adapted already. */
function adapt(node: Node, name: string): void {
  const { type, maximum, minimum, enum: choices, schema } = node;
  if (type === 'number') node['format'] ??= 'double';
  if (type === 'integer') {
    const isSmall = typeof maximum === 'number' && maximum <= MAX_INT32 && typeof minimum === 'number' && minimum >= 0;
    node['format'] ??= isSmall ? 'int32' : 'int64';
  }
  if (Array.isArray(choices) && choices.every((choice) => typeof choice === 'string')) node['type'] ??= 'string';
  // The description of a parameter stands beside its schema.
  if (name !== 'schema') describeDefault(node, 'in' in node ? (schema as Node) : node);
}

function describeDefault(described: Node, schema: Node): void {
  if (!('default' in schema)) return;
  const text = String(described['description']).replace(/\.$/u, '');
  if (!/\bdefault\b/iu.test(text)) described['description'] = `${text}. Default: ${JSON.stringify(schema['default'])}`;
  delete schema['default'];
}
