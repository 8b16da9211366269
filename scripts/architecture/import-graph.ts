/** Graph of the imports that take effect at run time: imports of types are left out. */
import { posix } from 'node:path';
import { parseSync } from 'oxc-parser';

/** For each file, the packages, files and names that it imports. */
export type ImportGraph = ReadonlyMap<string, readonly string[]>;

export function importGraph(sources: ReadonlyMap<string, string>): ImportGraph {
  return new Map([...sources].map(([file, source]) => [file, loadedBy(file, source)]));
}

function loadedBy(file: string, source: string): string[] {
  const { staticImports, staticExports, dynamicImports } = parseSync(file, source).module;
  const specifiers = [
    ...staticImports
      .filter(({ entries }) => entries.length === 0 || entries.some(({ isType }) => !isType))
      .map(({ moduleRequest }) => moduleRequest.value),
    ...staticExports.flatMap(({ entries }) =>
      entries.flatMap(({ moduleRequest, isType }) => (moduleRequest === null || isType ? [] : [moduleRequest.value])),
    ),
    ...dynamicImports.map(({ moduleRequest: { start, end } }) => source.slice(start + 1, end - 1)),
  ];
  const names = staticImports.flatMap(({ entries }) =>
    entries.flatMap(({ importName: { name }, isType }) => (name === null || isType ? [] : [name])),
  );
  const resolve = (specifier: string): string =>
    specifier.startsWith('.') ? posix.join(posix.dirname(file), specifier) : specifier;
  return [...specifiers.map(resolve), ...names];
}
