/** Makes the page of the HTTP routes from the OpenAPI document that each node serves. */
import { openApiOf, type OpenApiOperation, type Parameter } from '../../src/http/openapi/openapi.ts';
import { PROBLEM_TYPE } from '../../src/http/problem.ts';
import { ROUTES } from '../../src/http/routes/routes.ts';
import { capitalized, compactTable, generatedPage, helpProse, linkTo, prose, table } from './markdown.ts';
import { nameOf, schemaBlocks, typeOf, type Schema } from './schema-tables.ts';

/** A parameter or error code of more calls stands once, at the top of the page. */
const MAX_REPETITIONS = 20;

type Content = Readonly<Record<string, { readonly schema?: Schema }>>;

interface Call extends OpenApiOperation {
  /** Method and path. */
  readonly heading: string;
}

export function httpPage(): string {
  return new HttpPage().render();
}

class HttpPage {
  readonly #document = openApiOf(ROUTES, '');
  readonly #schemas: Readonly<Record<string, Schema>> = this.#document.components.schemas;
  readonly #calls: readonly Call[] = Object.entries(this.#document.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, call]) => ({ ...call, heading: `${method.toUpperCase()} ${path}` })),
  );
  readonly #commonParameters = frequent(this.#calls.flatMap(({ parameters }) => parameters));
  readonly #commonErrors = frequent(this.#calls.flatMap(errorsOf));
  /** Schemas that only one body or answer has. They stand there, and not under a name. */
  readonly #inlined = new Set<string>();

  constructor() {
    const references = JSON.stringify(this.#document).match(/(?<=#\/components\/schemas\/)\w+/gu)!;
    for (const { requestBody, responses } of this.#calls) {
      for (const { content = {} } of [requestBody ?? {}, ...Object.values(responses)]) {
        const [name, ...others] = Object.values(content as Content).map(({ schema = {} }) => nameOf(schema));
        if (name === undefined || others.length > 0) continue;
        if (references.indexOf(name) === references.lastIndexOf(name)) this.#inlined.add(name);
      }
    }
  }

  render(): string {
    const topics = this.#document.tags.map(({ name, description }) => ({
      title: name === 'dht' ? 'DHT' : capitalized(name),
      description,
      calls: this.#calls.filter(({ tags }) => tags.includes(name)),
    }));
    const types = Object.keys(this.#schemas).filter((name) => !this.#inlined.has(name));
    return generatedPage('the routes in src/http/', [
      '# HTTP routes',
      prose(
        'Every call of the HTTP API, as `/openapi.json` of a node describes it. Read ' +
          '[the HTTP API](../reference/http-api.md) first: it has examples, and the rules that hold for all calls. ' +
          'A `?` marks an optional field, and `*` stands for any name.',
      ),
      prose(`Topics: ${[...topics.map(({ title }) => title), 'Types'].map(linkTo).join(', ')}.`),
      '## Common parameters',
      prose(
        'The calls below leave these out. Every `/v1` call takes `timeout`, every call with a name in its ' +
          'path takes `nameEncoding`, and writes take the headers for ' +
          '[exactly-once execution](../reference/http-api.md#exactly-once).',
      ),
      parameterTable([...this.#commonParameters.values()]),
      prose(
        `They also leave out the [errors](errors.md) that many calls can have: ` +
          `${[...this.#commonErrors.values()].toSorted().join(', ')}. An error is a ${linkTo('Problem')}.`,
      ),
      ...topics.flatMap(({ title, description, calls }) => [
        `## ${title}`,
        helpProse(description),
        table(
          ['call', 'effect'],
          calls.map(({ heading, summary }) => [linkTo(heading), summary]),
        ),
        ...calls.flatMap((call) => this.#call(call)),
      ]),
      '## Types',
      ...types.toSorted().flatMap((name) => {
        const schema = this.#schemas[name]!;
        return [`### ${name}`, helpProse(sentence(schema.description ?? '')), ...schemaBlocks(schema)];
      }),
    ]);
  }

  #call(call: Call): string[] {
    const { heading, summary, description, parameters, requestBody, responses } = call;
    const errors = errorsOf(call).filter((code) => !this.#commonErrors.has(JSON.stringify(code)));
    return [
      `### ${heading}`,
      helpProse(`${sentence(summary)} ${description}`),
      parameterTable(parameters.filter((parameter) => !this.#commonParameters.has(JSON.stringify(parameter)))),
      ...(requestBody === undefined ? [] : this.#message('Body', requestBody)),
      ...Object.entries(responses)
        .filter(([, { content = {} }]) => !(PROBLEM_TYPE in content))
        .flatMap(([status, response]) => this.#message(status, response)),
      errors.length === 0 ? '' : prose(`**Errors:** ${errors.join(', ')}.`),
    ];
  }

  /** Describes a body or an answer. */
  #message(label: string, { description, content = {} }: { description: string; content?: object }): string[] {
    const forms = Object.entries(content as Content).map(([type, { schema = {} }]) => {
      const name = nameOf(schema);
      const isInlined = name !== undefined && this.#inlined.has(name);
      const words = [name !== undefined && !isInlined && linkTo(name), type !== 'application/json' && `\`${type}\``];
      return { text: words.filter(Boolean).join(' as '), blocks: isInlined ? schemaBlocks(this.#schemas[name]!) : [] };
    });
    const types = forms.map(({ text }) => text).filter(Boolean);
    const line = `**${label}:** ${sentence(description)}${types.length === 0 ? '' : ` Type: ${types.join(' or ')}.`}`;
    return [helpProse(line), ...forms.flatMap(({ blocks }) => blocks)];
  }
}

function errorsOf({ responses }: Call): string[] {
  const problems = Object.values(responses).filter(({ content = {} }) => PROBLEM_TYPE in content);
  return problems.flatMap(({ description }) => description.match(/ERR_[A-Z_]+/gu) ?? []);
}

/** Returns the values that repeat too often, by their JSON. */
function frequent<T>(values: readonly T[]): Map<string, T> {
  const texts = values.map((value) => JSON.stringify(value));
  const distinct = new Map(texts.map((json, at) => [json, values[at]!]));
  return new Map([...distinct].filter(([json]) => texts.filter((text) => text === json).length > MAX_REPETITIONS));
}

function parameterTable(parameters: readonly Parameter[]): string {
  const rows = parameters.map(({ name, in: place, description, schema }) => [
    `\`${name}\``,
    place,
    typeOf(schema),
    helpProse(description),
  ]);
  return compactTable(['parameter', 'in', 'type', 'meaning'], rows);
}

function sentence(text: string): string {
  return /(?:^|[.?])$/u.test(text) ? text : `${text}.`;
}
