/**
 * Plugin of the bundler that takes modules of Node.js from `process.getBuiltinModule`. An `import`
 * evaluates all lazy exports of a module: for `node:http`, that loads undici, http2 and tls.
 */
import type { Plugin } from 'rolldown';

/** An import as the bundler prints it: the default export, named exports, and the module. */
const IMPORT = /^import (?:([\w$]+),? )?(?:(\{.*\}) )?(?:from )?"(node:[\w/]+)";$/gmu;

/** Replaces the static imports whose module matches `names`. */
export function lazyBuiltins(names: RegExp): Plugin {
  const replace = (
    code: string,
    line: string,
    whole: string | undefined,
    named: string | undefined,
    name: string,
  ): string => {
    if (!names.test(name)) return line;
    const bindings = [whole, named?.replaceAll(' as ', ': ')].filter((binding) => binding !== undefined);
    // The bundler keeps the import of a function even if it has dropped all its callers.
    const locals = bindings.join().match(/[\w$]+/gu) ?? [];
    if (locals.every((local) => code.indexOf(local) === code.lastIndexOf(local))) return '';
    // A Node.js without the function must get as far as the message that it is too old.
    return bindings
      .map((binding) => `const ${binding} = globalThis.process.getBuiltinModule?.("${name}") ?? {};`)
      .join('\n');
  };
  return { name: 'lazy-builtins', renderChunk: (code) => code.replaceAll(IMPORT, replace.bind(null, code)) };
}
