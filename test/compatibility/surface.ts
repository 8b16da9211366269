/**
 * Everything that programs, scripts and dashboards can name: exported names and the fields of their
 * types, HTTP routes with parameters and fields, commands with flags, error codes, metrics.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Command } from 'commander';
import { API, SymbolFlags, type Checker, type Type } from 'typescript/sync';

import type * as program from '../../cmd/program.ts';
import type * as errors from '../../src/errors.ts';
import type { OpenApiDocument } from '../../src/http/openapi/openapi.ts';
import type * as index from '../../src/index.ts';
import type * as kit from '../../src/kit/index.ts';

/** Parts by name of the thing, as in `kvorum/client LockOptions`. A `?` marks an optional part. */
export type Surface = ReadonlyMap<string, ReadonlySet<string>>;

const ENTRIES = {
  kvorum: 'src/index.ts',
  'kvorum/client': 'src/client/index.ts',
  'kvorum/kit': 'src/kit/index.ts',
  'kvorum/lab': 'src/lab/index.ts',
  'kvorum/testing': 'src/testing/index.ts',
};

/** The surface of the checkout at `root`. Starts a node there for a moment. */
export async function surfaceOf(root: string): Promise<Surface> {
  const load = async (file: string): Promise<unknown> => await import(pathToFileURL(path.join(root, file)).href);
  const home = mkdtempSync(path.join(os.tmpdir(), 'kvorum-surface-'));
  try {
    const { startNode } = (await load(ENTRIES.kvorum)) as typeof index;
    const { service } = (await load(ENTRIES['kvorum/kit'])) as typeof kit;
    const { ERRORS } = (await load('src/errors.ts')) as typeof errors;
    const { buildProgram } = (await load('cmd/program.ts')) as typeof program;
    const context = { environment: {}, workingDirectory: home, knownKeys: new Set<string>(), rawArguments: () => [] };
    return new Map([
      ...exportsOf(root, home),
      ...(await servedBy(startNode, path.join(home, 'n1'))),
      ...metricsIn(await service('surface').registry.metrics()),
      ...commandsOf(buildProgram(context), ''),
      ...Object.entries(ERRORS).map(
        ([code, { status, retryable }]) =>
          [`error ${code}`, new Set([`status=${status}`, `retryable=${retryable}`])] as const,
      ),
    ]);
  } finally {
    rmSync(home, { recursive: true, force: true });
  }
}

function* exportsOf(root: string, home: string): Generator<[string, Set<string>]> {
  const config = path.join(home, 'tsconfig.json');
  const files = Object.values(ENTRIES).map((file) => path.join(root, file));
  const compilerOptions = { typeRoots: [path.join(root, 'node_modules/@types')] };
  writeFileSync(
    config,
    JSON.stringify({ extends: path.join(root, 'tsconfig.json'), compilerOptions, files, include: [] }),
  );
  const api = new API({ cwd: root });
  try {
    const project = api.createSnapshot({ openProjects: [config] }).getConfiguredProject(config);
    if (project === undefined) throw new Error(`TypeScript does not open ${config}`);
    const { checker } = project;
    for (const [entry, file] of Object.entries(ENTRIES)) {
      const source = project.program.getSourceFile(path.join(root, file));
      const module = source === undefined ? undefined : checker.getSymbolAtLocation(source);
      if (module === undefined) throw new Error(`TypeScript does not find ${file}`);
      for (const exported of checker.getExportsOfModule(module)) {
        const symbol = exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
        const fields = new Set<string>();
        if (symbol.flags & SymbolFlags.Type) {
          for (const field of fieldsOf(checker, checker.getDeclaredTypeOfSymbol(symbol), root)) fields.add(field);
        }
        if (symbol.flags & SymbolFlags.Class) {
          const constructor = checker.getTypeOfSymbol(symbol);
          if (constructor === undefined) throw new Error(`TypeScript has no type for ${exported.name}`);
          for (const field of fieldsOf(checker, constructor, root)) fields.add(`static.${field}`);
        }
        yield [`${entry} ${exported.name}`, fields];
      }
    }
  } finally {
    api.close();
  }
}

/**
 * Fields that this project declares, so none for a string. A union has the fields of its members.
 */
function fieldsOf(checker: Checker, type: Type, root: string): string[] {
  const types = type.isUnionType() ? (type.getTypes() ?? []) : [type];
  return types.flatMap((member) =>
    checker
      .getPropertiesOfType(member)
      .filter(({ name, declarations }) => {
        const isOwn = declarations.some((declaration) => declaration.path.startsWith(`${root}/src/`));
        // Private fields, and symbols such as [Symbol.asyncIterator], whose names differ between
        // runs.
        return isOwn && !name.startsWith('__') && !name.startsWith('#');
      })
      .map(({ name, flags }) => (flags & SymbolFlags.Optional ? `${name}?` : name)),
  );
}

async function servedBy(startNode: typeof index.startNode, dataDir: string): Promise<[string, Set<string>][]> {
  const node = await startNode({ dataDir, http: { port: 0 } });
  try {
    const metrics = await (await fetch(`${node.url}/metrics`)).text();
    const document = (await (await fetch(`${node.url}/openapi.json`)).json()) as OpenApiDocument;
    return [...metricsIn(metrics), ...routesOf(document)];
  } finally {
    await node.close();
  }
}

function* metricsIn(exposition: string): Generator<[string, Set<string>]> {
  for (const [, name = '', kind = ''] of exposition.matchAll(/^# TYPE (kvorum_\S+) (\S+)$/gm)) {
    yield [`metric ${name}`, new Set([kind])];
  }
}

function* routesOf(document: OpenApiDocument): Generator<[string, Set<string>]> {
  for (const [route, operations] of Object.entries(document.paths)) {
    for (const [method, { parameters, requestBody, responses }] of Object.entries(operations)) {
      const parts = parameters.filter(({ in: place }) => place !== 'path').map((each) => `${each.in}:${each.name}`);
      parts.push(...bodyFields('request', requestBody?.content, document));
      for (const [status, { content }] of Object.entries(responses)) {
        if (Number(status) < 400) parts.push(status, ...bodyFields(status, content, document));
      }
      yield [`${method.toUpperCase()} ${route}`, new Set(parts)];
    }
  }
}

interface Schema {
  readonly $ref?: string;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
  readonly items?: Schema;
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
  readonly allOf?: readonly Schema[];
}

function bodyFields(place: string, content: Record<string, object> | undefined, document: OpenApiDocument): string[] {
  return Object.entries(content ?? {}).flatMap(([mediaType, { schema = {} }]: [string, { schema?: Schema }]) => [
    `${place}:${mediaType}`,
    ...schemaFields(schema, `${place}:`, document, []),
  ]);
}

/** Paths of all fields, such as `200:entries[].key`. `within`: names of enclosing schemas. */
function schemaFields(schema: Schema, at: string, document: OpenApiDocument, within: readonly string[]): string[] {
  if (schema.$ref !== undefined) {
    const name = schema.$ref.replace('#/components/schemas/', '');
    const named = document.components.schemas[name];
    if (named === undefined) throw new Error(`the OpenAPI document has no ${schema.$ref}`);
    return within.includes(name) ? [] : schemaFields(named, at, document, [...within, name]);
  }
  return [
    ...Object.entries(schema.properties ?? {}).flatMap(([name, field]) => [
      `${at}${name}${schema.required?.includes(name) === true ? '' : '?'}`,
      ...schemaFields(field, `${at}${name}.`, document, within),
    ]),
    ...(schema.items === undefined ? [] : schemaFields(schema.items, `${at.replace(/\.$/, '')}[].`, document, within)),
    ...[schema.anyOf, schema.oneOf, schema.allOf].flatMap((parts) =>
      (parts ?? []).flatMap((part) => schemaFields(part, at, document, within)),
    ),
  ];
}

function* commandsOf(command: Command, parent: string): Generator<[string, Set<string>]> {
  const name = `${parent}${command.name()}`;
  const flags = command.options.flatMap(({ short, long }) => [short, long].filter((flag) => typeof flag === 'string'));
  const operands = command.registeredArguments.map((argument) => `${argument.name()}${argument.required ? '' : '?'}`);
  yield [`command ${name}`, new Set([...flags, ...operands])];
  for (const below of command.commands) yield* commandsOf(below, `${name} `);
}
