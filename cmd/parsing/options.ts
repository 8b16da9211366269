/**
 * Options of commands, each with one declaration. The value comes from the command line, the
 * environment, the config file or the default, in this order. Commander only splits the command
 * line. Values are parsed here, so that errors always name the source of the value.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import { KvorumError } from '../../src/errors.ts';
import { cleanText, readVariable } from '../../src/base/user-input.ts';
import { parseJsonFile } from './json-reader.ts';
import { filePath, type Parse } from './parse.ts';

export interface Option<T> {
  /** Flags for commander: `--data-dir <dir>`, `-o, --output <format>`, `--prev`. */
  readonly flags: string;
  readonly description: string;
  readonly parse: Parse<T>;
  /** Default value. */
  readonly fallback: T;
  /** Default value in the help. Absent: not shown. */
  readonly shown?: string;
  /**
   * The option applies to a single call, so it has neither an environment variable nor a key in the
   * config file.
   */
  readonly callOnly?: true;
  /** Shown under this heading in the help. */
  readonly group?: string;
  /** Text that follows from a node's options in the config file, if the option is not given. */
  readonly derive?: Derive;
}

/** `textOf` returns the text of another option. Undefined: the default applies. */
export type Derive = (textOf: (key: string) => string | undefined) => string | undefined;

// `any` is only the bound of a generic: Option<T> is invariant, so `unknown` does not accept it.
// oxlint-disable-next-line typescript/no-explicit-any
export type Options = Readonly<Record<string, Option<any>>>;
export type Values<O extends Options> = { readonly [K in keyof O]: O[K] extends Option<infer T> ? T : never };

/** Keeps the declared type of one option, with the default's type folded in. */
export function option<T, F = T>(declaration: {
  flags: string;
  description: string;
  parse: Parse<T>;
  fallback: F;
  shown?: string;
  callOnly?: true;
  group?: string;
  derive?: Derive;
}): Option<T | F> {
  return declaration;
}

/** `dataDir` → `KVORUM_DATA_DIR`. */
export function environmentName(key: string): string {
  return `KVORUM_${key.replaceAll(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase()}`;
}

/** `dataDir` → `--data-dir`. */
export function flagName(key: string): string {
  return `--${key.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
}

export interface Sources {
  /** Flags of the command line, by key. */
  readonly flags: Readonly<Record<string, string | true | undefined>>;
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** Config file from `--config` or the environment. */
  readonly configFile: string | undefined;
  /** Content of the config file, if that is not written yet. */
  readonly config?: object;
  /** Keys of all commands, because one config file may serve all of them. */
  readonly knownKeys: ReadonlySet<string>;
  readonly workingDirectory: string;
}

export interface Resolved<O extends Options> {
  readonly values: Values<O>;
  /**
   * Source and text of each option that does not have its default value, such as
   * `KVORUM_TIMEOUT: "2s"`, by key.
   */
  readonly given: ReadonlyMap<string, string>;
  readonly overridden: readonly Overridden[];
}

/** Value of an option that is ignored, because an earlier source has another one. */
export interface Overridden {
  readonly key: string;
  /** Source and text, as in `Resolved.given`. */
  readonly shown: string;
  /** Undefined if the text is invalid. */
  readonly value: unknown;
  /** The earlier source is a variable. It may come from a unit or an image that nobody reads. */
  readonly isByVariable: boolean;
}

/** @throws KvorumError ERR_CONFIG, which names the option, the variable, or the file and key. */
export function resolveOptions<O extends Options>(options: O, sources: Sources): Resolved<O> {
  const file = sources.configFile === undefined ? {} : readConfigFile(sources.configFile, sources);
  const fileDirectory = path.dirname(
    sources.configFile === undefined ? sources.workingDirectory : configPath(sources.configFile, sources),
  );
  const values: Record<string, unknown> = {};
  const given = new Map<string, string>();
  const overridden: Overridden[] = [];
  const parse = (declared: Option<unknown>, { text, inFile }: Found): unknown =>
    declared.parse(isVerbatim(declared) ? text : cleanText(text).text, {
      base: inFile ? fileDirectory : sources.workingDirectory,
    });
  for (const [key, declared] of Object.entries(options)) {
    const found = findText(key, declared, sources, file);
    if (found === null) {
      values[key] = declared.fallback;
      continue;
    }
    const shown = show(found);
    given.set(key, shown);
    try {
      values[key] = parse(declared, found);
    } catch (error) {
      throw new KvorumError('ERR_CONFIG', `${shown} ${(error as Error).message}`, {
        cause: error,
        details: { source: found.source },
      });
    }
    for (const other of storedTexts(key, declared, sources, file)) {
      if (other.source === found.source) continue;
      const value = orUndefined(() => parse(declared, other));
      if (isDeepStrictEqual(value, values[key])) continue;
      overridden.push({ key, shown: show(other), value, isByVariable: found.source === environmentName(key) });
    }
  }
  return { values: values as Values<O>, given, overridden };
}

function show({ source, text }: Found): string {
  return `${source}: "${text}"`;
}

function orUndefined(parse: () => unknown): unknown {
  try {
    return parse();
  } catch {
    return undefined; // an ignored text need not be valid
  }
}

/**
 * True for values that must not be trimmed: data such as keys, and paths, whose parser checks both
 * forms on disk.
 */
function isVerbatim({ callOnly, parse }: Option<unknown>): boolean {
  return callOnly === true || parse.files === true;
}

interface Found {
  readonly text: string;
  readonly source: string;
  readonly inFile: boolean;
}

function findText(
  key: string,
  declared: Option<unknown>,
  sources: Sources,
  file: Readonly<Record<string, string>>,
): Found | null {
  const fromFlag = sources.flags[key];
  if (fromFlag === true && declared.flags.endsWith(']')) {
    // The flag has an optional value, and takes it from the next source.
    const next = findText(key, declared, { ...sources, flags: {} }, file);
    return { text: next?.text ?? '', source: flagName(key), inFile: next?.inFile ?? false };
  }
  if (fromFlag !== undefined) return { text: String(fromFlag), source: flagName(key), inFile: false };
  const [stored] = storedTexts(key, declared, sources, file);
  if (stored !== undefined) return stored;
  if (declared.callOnly || sources.configFile === undefined) return null;
  const derived = declared.derive?.((other) => {
    const text = sources.flags[other]?.toString() ?? readVariable(sources.environment, environmentName(other));
    return text ?? (Object.hasOwn(file, other) ? file[other] : undefined);
  });
  if (derived === undefined) return null;
  return { text: derived, source: `${sources.configFile}: "${key}", as derived from the node's options`, inFile: true };
}

/** Returns the texts of an option in the environment and in the config file, in this order. */
function storedTexts(
  key: string,
  { callOnly }: Option<unknown>,
  { environment, configFile }: Sources,
  file: Readonly<Record<string, string>>,
): Found[] {
  if (callOnly) return [];
  const variable = environmentName(key);
  const fromEnvironment = readVariable(environment, variable);
  return [
    ...(fromEnvironment === undefined ? [] : [{ text: fromEnvironment, source: variable, inFile: false }]),
    ...(Object.hasOwn(file, key) ? [{ text: file[key] ?? '', source: `${configFile}: "${key}"`, inFile: true }] : []),
  ];
}

function readConfigFile(name: string, sources: Sources): Record<string, string> {
  const refuse = (message: string, cause?: unknown): never => {
    throw new KvorumError('ERR_CONFIG', `config file ${name}: ${message}`, { cause });
  };
  let content: unknown;
  try {
    content = sources.config ?? parseJsonFile(readFileSync(configPath(name, sources)));
  } catch (error) {
    refuse((error as Error).message, error);
  }
  if (typeof content !== 'object' || content === null || Array.isArray(content)) {
    refuse('is not a JSON object');
  }
  const found: Record<string, string> = {};
  for (const [key, value] of Object.entries(content as object)) {
    if (!sources.knownKeys.has(key)) {
      refuse(
        `unknown key "${key}"; keys are option names in camel case: ${[...sources.knownKeys].toSorted().join(', ')}`,
      );
    }
    const asText = configText(value);
    if (asText === null) refuse(`"${key}" is ${JSON.stringify(value)}, which no option takes`);
    else found[key] = asText;
  }
  return found;
}

function configPath(name: string, { workingDirectory }: Sources): string {
  return filePath(name, { base: workingDirectory });
}

/** Returns a value of the config file as command line text, so that one parser serves both. */
export function configText(value: unknown): string | null {
  if (typeof value === 'string') return value;
  if (typeof value === 'number' || typeof value === 'boolean') return String(value);
  if (Array.isArray(value) && value.every((part) => typeof part === 'string')) return value.join(',');
  // The endpoints of each cell.
  if (
    Array.isArray(value) &&
    value.every((cell) => Array.isArray(cell) && cell.every((part) => typeof part === 'string'))
  ) {
    return value.map(configText).join(';');
  }
  if (typeof value === 'object' && value !== null && !Array.isArray(value)) {
    const pairs = Object.entries(value as Record<string, unknown>);
    if (pairs.every(([, part]) => typeof part === 'string')) {
      return pairs.map(([name, part]) => `${name}=${String(part)}`).join(',');
    }
  }
  return null;
}
